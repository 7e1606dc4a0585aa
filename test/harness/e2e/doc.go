// Package e2e has the helpers that several folders of test/e2e share: requests,
// load, kinds, faults and outside tools. It builds on package servicetest. Its
// paths are relative to a folder of test/e2e.
package e2e
