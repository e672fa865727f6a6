package drill

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

// dataDir is the data directory of the lab's controllers, as a path inside the node.
const dataDir = "/lab/data"

// mountDataDisk mounts a 64 MB tmpfs at dataDir, so that a scenario can fill the disk without
// affecting the host. It must run inside the node's namespaces.
func mountDataDisk() error {
	if err := unix.Mount("tmpfs", dataDir, "tmpfs", 0, "size=64m,mode=0700"); err != nil {
		return fmt.Errorf("cannot mount a disk at %s: %w", dataDir, err)
	}
	return nil
}

// fillerFile is the file that uses up the free space of a data disk.
const fillerFile = dataDir + "/filler"

// fillDataDisk fills the data disk of a controller completely.
func fillDataDisk(n *topology.Node) error {
	return n.Do(func() error { return netns.FillDisk(fillerFile) })
}

// freeDataDisk removes the filler file and starts the controller, which is expected to have exited
// if it could not write to its full disk.
func freeDataDisk(n *topology.Node) error {
	return errors.Join(n.Do(func() error { return os.Remove(fillerFile) }), n.Start())
}

// unreadPipeBytes returns the number of unread bytes in a pipe, given the pipe's write end.
func unreadPipeBytes(pipe *os.File) (int, error) {
	n, err := unix.IoctlGetInt(int(pipe.Fd()), unix.TIOCINQ)
	if err != nil {
		return 0, fmt.Errorf("cannot check whether a process has read its input: %w", err)
	}
	return n, nil
}
