package devstack

import (
	"fmt"
	"syscall"
)

// fullDiskPercent is the percentage of a disk above which RocketMQ refuses messages.
// No setting can raise it (DefaultMessageStore.getDiskSpaceWarningLevelRatio).
const fullDiskPercent = 90

// warnOfFullDisk warns at the start, because the only later sign of a full disk
// are failed sends.
func warnOfFullDisk(o Options) {
	var fs syscall.Statfs_t
	if syscall.Statfs(o.Dir, &fs) != nil || fs.Blocks == 0 {
		return
	}

	if used := usedPercent(fs.Blocks, fs.Bfree, fs.Bavail); used >= fullDiskPercent {
		o.Progress(fmt.Sprintf("warning: the disk of %s is %d %% full: RocketMQ refuses messages above %d %%",
			o.Dir, used, fullDiskPercent))
	}
}

// usedPercent counts like RocketMQ, without the blocks that are reserved for root.
func usedPercent(blocks, free, available uint64) uint64 {
	used := blocks - free
	return used * 100 / max(used+available, 1)
}
