package scheduled

import (
	"testing"
	"time"
)

func TestFrontOfTheNextPass(t *testing.T) {
	t.Parallel()
	began := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	floor := began.Add(-6 * time.Second)

	for name, tc := range map[string]struct {
		floor      time.Time
		after      time.Duration
		hasSkipped bool
		want       time.Time
	}{
		"among dead rows":      {floor, 20 * time.Millisecond, false, began.Add(-500 * time.Millisecond)},
		"a second later":       {floor, time.Second, false, floor},
		"after a locked key":   {floor, 20 * time.Millisecond, true, floor},
		"without any dead row": {time.Time{}, 20 * time.Millisecond, false, time.Time{}},
	} {
		p := newPass(began, tc.floor)
		p.isUnordered = true
		p.hasSkipped = tc.hasSkipped
		p.catchUp(began)

		if got := p.next(began.Add(tc.after), tc.floor).front.deliverAt; !got.Equal(tc.want) {
			t.Errorf("%s: got the front %s, want %s", name, got, tc.want)
		}
	}
}
