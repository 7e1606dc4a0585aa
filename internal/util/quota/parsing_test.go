package quota

import (
	"strings"
	"testing"
	"testing/synctest"
)

// A huge text waits for another huge one, and no other text does.
func TestWaitToParse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		array := func(values int) []byte { return []byte("[" + strings.Repeat("0,", values) + "0]") }
		huge := array(2_000_000)
		first := WaitToParse(huge)

		isParsed := make(chan struct{})
		go func() {
			WaitToParse(huge).Free()
			close(isParsed)
		}()
		synctest.Wait()

		WaitToParse(array(manyValues / 2)).Free()
		for _, few := range [][]byte{array(100), []byte(`["\"` + strings.Repeat(",", 1<<20) + `"]`)} {
			if WaitToParse(few) != nil {
				t.Errorf("a text of %d bytes with few values has reserved memory", len(few))
			}
		}

		select {
		case <-isParsed:
			t.Error("two huge texts are parsed at once")
		default:
		}

		first.Free()
		<-isParsed
	})
}
