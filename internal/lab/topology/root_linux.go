package topology

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// missingRequirements returns the privileges and programs that a lab needs and this machine lacks.
func missingRequirements() []string {
	var out []string
	if os.Geteuid() != 0 {
		out = append(out, "root (try sudo)")
	}
	for _, p := range []struct{ program, deb string }{{"ip", "iproute2"}, {"nsenter", "util-linux"}, {"nft", "nftables"}} {
		if _, err := exec.LookPath(p.program); err != nil {
			out = append(out, "the program "+p.program+" (Debian package "+p.deb+")")
		}
	}
	return out
}

// mountRoot builds a root file system for the node and makes it the root of the node's worker
// thread, and thereby of the node's processes. The file system contains the host's directories, the
// bind mounts, and the tidegate binary at /tidegate as in the container image. The mounts are in
// the node's mount namespace and disappear with it.
func (n *Node) mountRoot() error {
	base := filepath.Join(n.Dir(), "root")
	if err := os.MkdirAll(base, 0o755); err != nil {
		return fmt.Errorf("cannot create the node's directory: %w", err)
	}
	return n.ns.Do(func() error {
		if err := unix.Mount("tmpfs", base, "tmpfs", 0, "size=1m,mode=755"); err != nil {
			return fmt.Errorf("cannot mount the node's root: %w", err)
		}
		if err := n.mountHostDirs(base); err != nil {
			return err
		}
		binds := append([]Bind{{Source: n.network.options.Binary, Target: programPath, ReadOnly: true}}, n.spec.Binds...)
		for _, b := range binds {
			b.Source = expandDirVariables(b.Source, n.network.options.Dir, n.Name())
			if err := bindMount(base, b); err != nil {
				return err
			}
		}
		n.threadProcDir = fmt.Sprintf("/proc/%d/task/%d", os.Getpid(), unix.Gettid())
		// Chroot affects only this thread, because it was unshared with CLONE_FS.
		return errors.Join(unix.Chroot(base), unix.Chdir("/"))
	})
}

// mountHostDirs makes the host's top-level directories and symbolic links available under base.
func (n *Node) mountHostDirs(base string) error {
	entries, err := os.ReadDir("/")
	if err != nil {
		return err
	}
	for _, e := range entries {
		from, to := "/"+e.Name(), filepath.Join(base, e.Name())
		switch {
		case e.Type()&fs.ModeSymlink != 0:
			target, err := os.Readlink(from)
			if err == nil {
				err = os.Symlink(target, to)
			}
			if err != nil {
				return err
			}
		case !e.IsDir():
		case e.Name() == "sys": // a new sysfs shows the node's interfaces
			if err := errors.Join(os.Mkdir(to, 0o755), unix.Mount("sysfs", to, "sysfs", 0, "")); err != nil {
				return fmt.Errorf("cannot mount %s: %w", from, err)
			}
		default:
			flags := uintptr(unix.MS_BIND | unix.MS_REC)
			if strings.HasPrefix(base, from+"/") {
				flags = unix.MS_BIND // recursion would mount base in itself
			}
			if err := errors.Join(os.Mkdir(to, 0o755), unix.Mount(from, to, "", flags, "")); err != nil {
				return fmt.Errorf("cannot bind-mount %s: %w", from, err)
			}
		}
	}
	return nil
}

// bindMount mounts the file or directory b.Source at b.Target under base.
func bindMount(base string, b Bind) error {
	info, err := os.Stat(b.Source)
	if err != nil {
		return fmt.Errorf("cannot bind to %s: %w", b.Target, err)
	}
	to := filepath.Join(base, b.Target)
	if info.IsDir() {
		err = os.MkdirAll(to, 0o755)
	} else if err = os.MkdirAll(filepath.Dir(to), 0o755); err == nil {
		err = os.WriteFile(to, nil, 0o644)
	}
	if err == nil {
		err = unix.Mount(b.Source, to, "", unix.MS_BIND, "")
	}
	if err == nil && b.ReadOnly {
		err = unix.Mount("", to, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "")
	}
	if err != nil {
		return fmt.Errorf("cannot bind %s to %s: %w", b.Source, b.Target, err)
	}
	return nil
}
