// Package counts measures what a message costs, in units that do not depend on the
// machine's speed: PostgreSQL's instructions, and the service's allocations.
// `make bench-counts` prints them, and CI fails if one exceeds counts.json by a tenth.
//
// The real service first handles each way of sending through a tap, which records
// the bytes of each message's database transactions. PostgreSQL then restarts under
// Valgrind, and one session repeats those bytes. So the instructions include the
// protocol, and leave out the kernel and all background work.
package counts
