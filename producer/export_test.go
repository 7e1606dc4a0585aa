package producer

// NewWithTiming is New with other timeouts.
var NewWithTiming = newWithTiming
