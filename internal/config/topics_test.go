package config_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestKindInheritsOrder(t *testing.T) {
	t.Parallel()

	file, err := parse(`kinds:
  silent: &silent {topic: lines, local: {handler: h}}
  copy: *silent
  ordered: {topic: lines, ordered: true, local: {handler: h}}
  unordered: &unordered {topic: lines, ordered: false, local: {handler: h}}
  merged: {<<: *unordered, tag: t}
  further: {topic: plain, local: {handler: h}, messages: [{topic: lines}]}
topics:
  lines: {ordered: true}
  plain: {ordered: false}
`)
	if err != nil {
		t.Fatal(err)
	}

	got := make(map[string]bool)
	for name, kind := range file.Kinds {
		got[name] = kind.Ordered
	}

	want := map[string]bool{
		"silent": true, "copy": true, "ordered": true, "unordered": false, "merged": false, "further": false,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("ordered kinds (-want +got):\n%s", diff)
	}
	if len(file.Warnings) > 0 {
		t.Errorf("got the warnings %v, want none", file.Warnings)
	}
}

func TestKindInheritsHeldKey(t *testing.T) {
	t.Parallel()

	_, err := parse("topics: {t: {ordered: true}}\nkinds: {a: {topic: t, local: {external: {hold_key: true, " +
		"expires_after: 1h}}}}")
	if err != nil {
		t.Errorf("got %v, want hold_key to accept the topic's order", err)
	}
}

func TestFixedTagIsTheDefaultOnTopicsWithTags(t *testing.T) {
	t.Parallel()

	file, err := parse(`kinds:
  earlier: {topic: tagged, local: {handler: h}}
  tagged: {topic: tagged, tag: paid, local: {handler: h}}
  free: {topic: tagged, fixed_tag: false, local: {handler: h}, messages: [{topic: tagged, tag: /payload/tag}]}
  plain: {topic: plain, local: {handler: h}, messages: [{topic: timers, tag: due}, {topic: plain, tag: /shard_key}]}
  timer: {topic: timers, local: {handler: h}}
  asked: {topic: plain, fixed_tag: true, local: {handler: h}}
`)
	if err != nil {
		t.Fatal(err)
	}

	got := make(map[string]bool)
	for name, kind := range file.Kinds {
		got[name] = kind.FixedTag
	}

	want := map[string]bool{"earlier": true, "tagged": true, "free": false, "plain": false, "timer": true, "asked": true}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("kinds with fixed tags (-want +got):\n%s", diff)
	}
}
