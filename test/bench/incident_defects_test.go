package main

import "testing"

func TestIncidentDefects(t *testing.T) {
	// Request 2 has committed before request 1.
	rows := map[int]noteRow{1: {"a", 20}, 2: {"a", 10}, 3: {"a", 30}, 4: {"b", 5}}

	for _, tt := range []struct {
		name string
		evidence
		want defects
	}{
		{"commit order", evidence{way: way{ordered: true}, queues: [][]int{{2, 1, 4, 3}}}, defects{}},
		{"request order", evidence{way: way{ordered: true}, queues: [][]int{{1, 2, 3}, {4}}}, defects{OutOfOrder: 1}},
		{"two overtaken", evidence{way: way{ordered: true}, queues: [][]int{{3, 2, 1}, {4}}}, defects{OutOfOrder: 2}},
		{"key in two queues", evidence{way: way{ordered: true}, queues: [][]int{{2, 1}, {3, 4}}}, defects{OutOfOrder: 1}},
		{"unordered way", evidence{queues: [][]int{{3, 2}, {1, 4}}}, defects{}},
		{"copies", evidence{way: way{ordered: true}, queues: [][]int{{2, 1, 2, 3}, {4, 2}}}, defects{Doubled: 2}},
		{"a copy hides no loss", evidence{queues: [][]int{{1, 2, 3, 3}}}, defects{Lost: 1, Doubled: 1}},
		{"some still wait", evidence{waiting: 2, queues: [][]int{{1}}}, defects{Lost: 1, Undelivered: 2}},
		{"answer without a row", evidence{accepted: []int{1, 5}, queues: [][]int{{1, 2, 3, 4}}}, defects{Lost: 1}},
		{"message without a row", evidence{queues: [][]int{{1, 2, 3, 4, 5}}}, defects{Uncommitted: 1}},
	} {
		tt.rows = rows
		if got := tt.defects(); got != tt.want {
			t.Errorf("%s: got %+v, want %+v", tt.name, got, tt.want)
		}
	}
}
