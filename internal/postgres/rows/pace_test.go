package rows

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestMarksAreUrgentUnlessBusyAndUncontended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pace markPace

		write := func(marks int) {
			time.Sleep(20 * time.Millisecond)
			pace.recordWrite(marks)
		}
		wantUrgent := func(when string, want bool) {
			t.Helper()
			if got := pace.isUrgent(); got != want {
				t.Errorf("%s: got urgent %t, want %t", when, got, want)
			}
		}

		write(30)
		wantUrgent("after the first write", true)

		write(30)
		wantUrgent("at 1,500 marks per second", false)

		pace.recordContention()
		write(30)
		wantUrgent("after a request had to wait", true)

		for range 50 {
			write(30)
		}
		wantUrgent("a second later", false)

		write(5)
		wantUrgent("at 250 marks per second", true)
	})
}
