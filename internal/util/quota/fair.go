package quota

// IsFair reports whether a holder may take one more unit of a shared resource.
//
// The last eighth goes only to holders that have less than what is left. So a
// holder that is alone gets nearly everything, and each one that gets stuck
// leaves something for the others.
func IsFair(held, free, size int) bool {
	reserve := max(size/8, 1)
	return free > reserve || held < free
}
