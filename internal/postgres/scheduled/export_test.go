package scheduled

import "time"

// HasEndedPass reports whether the next search of the topic begins a new pass.
func (r *Releaser) HasEndedPass(topic string) bool { return r.passes[topic].hasEnded(time.Now()) }
