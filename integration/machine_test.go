package integration_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/integration/routers"
)

// machine is a throwaway Debian root file system in which tests install packages. Changes to it are
// discarded after the test.
type machine struct {
	t    *testing.T
	lab  *routers.Lab
	root string
	// systemd is nil if the machine was not booted, in which case commands run in a plain chroot.
	systemd *routers.Process
}

// buildTimeout bounds downloading the Debian root and building a package on a busy machine.
const buildTimeout = 10 * time.Minute

// cleanDebian returns the root directory of a Debian system with only the required packages,
// systemd, rpm and ca-certificates. The tidegate package recommends ca-certificates, which a
// machine without a network could not fetch. The root is created once, in the user's cache
// directory.
func cleanDebian(t *testing.T) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(cache, "tidegate", "debian-bookworm-standard")
	if _, err := os.Stat(dir); err == nil {
		return dir
	}
	made := dir + ".part"
	if err := errors.Join(os.RemoveAll(made), os.MkdirAll(made, 0o755)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), buildTimeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "debootstrap", "--variant=minbase", "--include=systemd,rpm,ca-certificates", "bookworm", made).CombinedOutput(); err != nil {
		t.Fatalf("cannot create a Debian root file system with debootstrap: %v\n%s", err, out)
	}
	if err := os.Rename(made, dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

// mount mounts a file system until the test ends.
func mount(t *testing.T, source, target, kind, options string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(target, 0o755), unix.Mount(source, target, kind, 0, options)); err != nil {
		t.Fatalf("cannot mount %s: %v", target, err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(target, unix.MNT_DETACH); err != nil {
			t.Errorf("cannot unmount %s: %v", target, err)
		}
	})
}

// newMachine creates a machine as an overlay file system on the given directory, which is not
// modified.
func newMachine(t *testing.T, lower string) *machine {
	t.Helper()
	dir := t.TempDir()
	layer, root := filepath.Join(dir, "layer"), filepath.Join(dir, "root")
	mount(t, "tmpfs", layer, "tmpfs", "mode=755")
	upper, work := filepath.Join(layer, "upper"), filepath.Join(layer, "work")
	if err := errors.Join(os.Mkdir(upper, 0o755), os.Mkdir(work, 0o755)); err != nil {
		t.Fatal(err)
	}
	mount(t, "overlay", root, "overlay", fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", lower, upper, work))
	mount(t, "proc", filepath.Join(root, "proc"), "proc", "")
	for name, minor := range map[string]uint32{"null": 3, "zero": 5, "random": 8, "urandom": 9} {
		path := filepath.Join(root, "dev", name)
		if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		if err := errors.Join(unix.Mknod(path, unix.S_IFCHR, int(unix.Mkdev(1, minor))), os.Chmod(path, 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	return &machine{t: t, root: root, lab: newLab(t, routers.NewLocal)}
}

// bootScript starts systemd in the root directory $0. It must run in new PID, mount, UTS and cgroup
// namespaces. /proc/sys is read-only, so that systemd changes no kernel setting.
const bootScript = `touch "$0/booting"
mount -t proc proc "$0/proc"
mount --bind "$0/proc/sys" "$0/proc/sys"
mount -o remount,bind,ro "$0/proc/sys"
mount -t sysfs -o ro sysfs "$0/sys"
mount -t tmpfs tmpfs "$0/sys/fs/cgroup"
mkdir "$0/sys/fs/cgroup/systemd"
mount -t cgroup -o none,name=systemd cgroup "$0/sys/fs/cgroup/systemd"
mount -t tmpfs -o mode=755 tmpfs "$0/run"
exec chroot "$0" env -i container=test /lib/systemd/systemd --show-status=no`

// boot starts systemd as PID 1 of the machine, in the network namespace of its lab.
func (m *machine) boot() {
	m.t.Helper()
	groups := filepath.Join(m.t.TempDir(), "groups")
	mount(m.t, "cgroup", groups, "cgroup", "none,name=systemd")
	group, err := os.MkdirTemp(groups, "tidegate-test-")
	if err != nil {
		m.t.Fatal(err)
	}
	m.systemd, err = m.lab.Start("systemd", "sh", "-ec", `echo $$ >"$0/cgroup.procs"; exec "$@"`, group,
		"unshare", "--pid", "--fork", "--kill-child", "--mount", "--uts", "--ipc", "--cgroup", "sh", "-ec", bootScript, m.root)
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() {
		ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out"))
		defer cancel()
		m.systemd.Kill()
		if err := routers.Until(ctx, 50*time.Millisecond, func(context.Context) error { return removeGroups(group) }); err != nil {
			m.t.Errorf("the processes of systemd did not exit: %v", err)
		}
	})
	ctx, cancel := context.WithTimeoutCause(m.t.Context(), waitTimeout, errors.New("timed out"))
	defer cancel()
	if err := routers.Until(ctx, 100*time.Millisecond, func(ctx context.Context) error {
		// Wait for the boot script. A command that enters the PID namespace first becomes PID 1,
		// and its exit kills systemd.
		if !m.has("/booting") {
			return errors.Join(errors.New("the boot script has not started"), m.systemd.Check())
		}
		r, err := m.lab.Run(ctx, nil, m.inside("systemctl", "is-system-running", "--wait")...)
		if state := strings.TrimSpace(r.Stdout); err == nil && state != "running" {
			err = fmt.Errorf("the system state is %q, want running: %s", state, r.Stderr)
		}
		return errors.Join(err, m.systemd.Check())
	}); err != nil {
		m.t.Fatal(err)
	}
}

// removeGroups removes a control group and its descendants, which must contain no processes.
func removeGroups(group string) error {
	entries, err := os.ReadDir(group)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() {
			err = errors.Join(err, removeGroups(filepath.Join(group, e.Name())))
		}
	}
	return errors.Join(err, syscall.Rmdir(group))
}

// inside returns the command line that runs argv on the machine.
func (m *machine) inside(argv ...string) []string {
	in := []string{"chroot", m.root, "env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"}
	if m.systemd != nil {
		pid := fmt.Sprint(m.systemd.PID())
		in = append([]string{"nsenter", "--target=" + pid, "--mount", "--uts", "--ipc", "--pid=/proc/" + pid + "/ns/pid_for_children"}, in...)
	}
	return append(in, argv...)
}

// write writes a file of the machine.
func (m *machine) write(path string, mode os.FileMode, text string) {
	m.t.Helper()
	path = filepath.Join(m.root, path)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), mode), os.Chmod(path, mode)); err != nil {
		m.t.Fatal(err)
	}
}

// has reports whether a file of the machine exists.
func (m *machine) has(path string) bool {
	_, err := os.Lstat(filepath.Join(m.root, path))
	return err == nil
}

// mustRun runs a command as root and returns its standard output. It fails the test unless the exit
// code is 0.
func (m *machine) mustRun(argv ...string) string {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	defer cancel()
	r, err := m.lab.Run(ctx, nil, m.inside(argv...)...)
	if err != nil || r.Code != 0 {
		m.t.Fatalf("%s: exit code %d, error %v; want 0 and no error\n%s%s", strings.Join(argv, " "), r.Code, err, r.Stdout, r.Stderr)
	}
	return r.Stdout
}

// unitProperty returns a property of a systemd unit.
func (m *machine) unitProperty(unit, property string) string {
	m.t.Helper()
	return strings.TrimSpace(m.mustRun("systemctl", "show", "--value", "--property="+property, unit))
}

// buildPackage builds a deb or rpm package of the program under test with the given version, and
// returns its path on the machine.
func (m *machine) buildPackage(format, version string) string {
	m.t.Helper()
	dir := filepath.Join(m.root, "/root", version)
	ctx, cancel := context.WithTimeout(m.t.Context(), buildTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "../.ci/release", "package", format, version, binary, dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		m.t.Fatalf("cannot build the package: %v\n%s", err, out)
	}
	found, err := filepath.Glob(filepath.Join(dir, "*."+format))
	if err != nil || len(found) != 1 {
		m.t.Fatalf("found the packages %v (error %v), want exactly one", found, err)
	}
	return strings.TrimPrefix(found[0], m.root)
}

// requirePackages skips the test unless it can build a package and create a machine to install it
// on.
func requirePackages(t *testing.T) {
	t.Helper()
	var missing []string
	if os.Getuid() != 0 {
		missing = append(missing, "root")
	}
	if _, err := os.Stat("../bin/tools/nfpm"); err != nil {
		missing = append(missing, "nfpm (make tools)")
	}
	if _, err := exec.LookPath("debootstrap"); err != nil {
		missing = append(missing, "the Debian package debootstrap")
	}
	if len(missing) > 0 {
		routers.Missing(t, missing...)
	}
}
