package netns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// namePrefix starts the name of every namespace that this package creates.
const namePrefix = "tidegate-lab-"

// namespaceDir is the directory in which `ip netns` keeps named namespaces. lockDir holds a file
// for each lab namespace, which the owning process keeps locked. The kernel releases the lock when
// that process dies, so a later run can identify leftover namespaces.
const (
	namespaceDir = "/run/netns"
	lockDir      = "/run/lock"
)

// Namespace is a network namespace with its loopback interface up.
type Namespace struct {
	// name is the name known to `ip netns`. It is empty if this package did not create the
	// namespace.
	name string
	// path is the namespace's file. It is empty for the namespace of this process.
	path          string
	privateMounts bool // true if the worker also has its own mount namespace
	// lock is the lock file that marks the namespace as in use. It is nil if name is empty.
	lock *os.File
	work chan func()
	done chan struct{} // closed when the worker has ended
}

// New creates a network namespace and starts a worker thread inside it.
func New() (*Namespace, error) { return makeNamespace(false) }

// NewWithMounts is like New, but also creates a mount namespace. Mounts made inside are invisible
// outside, and disappear with the last process.
func NewWithMounts() (*Namespace, error) { return makeNamespace(true) }

func makeNamespace(privateMounts bool) (*Namespace, error) {
	ns := &Namespace{privateMounts: privateMounts, work: make(chan func()), done: make(chan struct{})}
	for i := 1; ns.lock == nil; i++ {
		ns.name = fmt.Sprintf("%s%d-%d", namePrefix, os.Getpid(), i)
		ns.path = filepath.Join(namespaceDir, ns.name)
		var err error
		if ns.lock, err = tryLockName(ns.name); err != nil {
			return nil, err
		}
	}
	if err := IP("netns", "add", ns.name); err != nil {
		return nil, errors.Join(err, releaseLock(ns.lock))
	}
	if err := ns.startWorker(); err != nil {
		return nil, errors.Join(err, IP("netns", "del", ns.name), releaseLock(ns.lock))
	}
	if err := IP("-n", ns.name, "link", "set", "lo", "up"); err != nil {
		return nil, errors.Join(err, ns.Close())
	}
	return ns, nil
}

// Current returns a Namespace for the network of this process. It creates no new network namespace.
func Current() (*Namespace, error) {
	ns := &Namespace{work: make(chan func()), done: make(chan struct{})}
	return ns, ns.startWorker()
}

// OfProcess returns a Namespace for the network of the process with the given ID. Closing it
// neither deletes the namespace nor kills any process.
func OfProcess(pid int) (*Namespace, error) {
	ns := &Namespace{path: fmt.Sprintf("/proc/%d/ns/net", pid), work: make(chan func()), done: make(chan struct{})}
	return ns, ns.startWorker()
}

// startWorker starts the worker thread and waits until it has entered the namespace.
func (n *Namespace) startWorker() error {
	ready := make(chan error, 1)
	go n.runWorker(ready)
	return <-ready
}

// runWorker locks an OS thread, moves it permanently into the namespace, and runs the functions
// from n.work on it. A socket or a child process belongs to the namespace of the thread that
// creates it.
//
// The thread must outlive its child processes, because Pdeathsig kills them when it exits.
// Pdeathsig ensures that a killed test leaves no processes behind.
func (n *Namespace) runWorker(ready chan<- error) {
	defer close(n.done)
	// The thread is never unlocked, so the runtime discards it when the goroutine ends.
	runtime.LockOSThread()
	err := n.enter()
	if ready <- err; err != nil {
		return
	}
	for f := range n.work {
		f()
	}
}

// enter moves the calling thread into the network namespace, and into a new mount namespace if
// n.privateMounts is set.
func (n *Namespace) enter() error {
	if n.path == "" {
		return nil
	}
	fd, err := unix.Open(n.path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err == nil {
		err = errors.Join(unix.Setns(fd, unix.CLONE_NEWNET), unix.Close(fd))
	}
	if err == nil && n.privateMounts {
		// CLONE_FS is needed because a thread cannot leave the mount namespace while it shares its
		// working directory with other threads.
		err = errors.Join(unix.Unshare(unix.CLONE_FS|unix.CLONE_NEWNS), unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	}
	if err != nil {
		return fmt.Errorf("cannot enter namespace %q: %w", n.path, err)
	}
	return nil
}

// Dial opens a TCP connection from inside the namespace. The address must be a literal IP address
// and port. Dial uses a separate thread, so it does not block calls to Do.
func (n *Namespace) Dial(ctx context.Context, address string) (net.Conn, error) {
	var conn net.Conn
	var err error
	dialled := make(chan struct{})
	go func() {
		defer close(dialled)
		runtime.LockOSThread() // never unlocked, as in runWorker
		visitor := Namespace{path: n.path}
		if err = visitor.enter(); err == nil {
			var d net.Dialer
			conn, err = d.DialContext(ctx, "tcp", address)
		}
	}()
	<-dialled
	return conn, err
}

// Processes returns the IDs of all processes in the namespace except this one, including those that
// this package did not start.
func (n *Namespace) Processes() ([]int, error) { return pidsIn(n.name) }

// Name returns the name known to `ip netns`. It is empty if this package did not create the
// namespace.
func (n *Namespace) Name() string { return n.name }

// Path returns the path of the namespace's file, which nsenter and setns accept.
func (n *Namespace) Path() string { return n.path }

// Batch runs ip commands in the namespace, one per argument, in a single `ip -batch` process.
func (n *Namespace) Batch(lines ...string) error {
	cmd := ipCommand("-n", n.name, "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(lines, "\n") + "\n")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("cannot set up the network of %s (the kernel needs veth and bridge): %w: %s", n.name, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// Do runs f on the namespace's worker thread, so that the sockets and processes that f creates
// belong to the namespace. Goroutines that f starts run outside the namespace. Calls to Do run one
// at a time.
func (n *Namespace) Do(f func() error) error {
	var err error
	ran := make(chan struct{})
	n.work <- func() {
		defer close(ran)
		err = f()
	}
	<-ran
	return err
}

// Run is like Do, but runs f on a new thread, so that a long-running f does not block the worker.
// That thread enters only the network namespace, not the private mounts.
func (n *Namespace) Run(f func() error) error {
	file, err := os.Open(n.path)
	if err != nil {
		return fmt.Errorf("cannot enter namespace %q: %w", n.path, err)
	}
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // The thread is never unlocked, so that it exits with the goroutine.
		if err := unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err != nil {
			done <- fmt.Errorf("cannot enter namespace %q: %w", n.path, err)
			return
		}
		done <- f()
	}()
	return errors.Join(<-done, file.Close())
}

// Start starts cmd inside the namespace. The kernel kills the command when this process dies.
func (n *Namespace) Start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	return n.Do(cmd.Start)
}

// Close stops the worker. If this package created the namespace, Close also kills all processes in
// it and deletes it.
func (n *Namespace) Close() error {
	var err error
	if n.name != "" {
		err = errors.Join(removeNamespace(n.name), releaseLock(n.lock))
	}
	close(n.work)
	<-n.done
	return err
}

// removalDeadline is how long killProcessesIn waits for killed processes to disappear.
const removalDeadline = 5 * time.Second

// removeNamespace kills the remaining processes in a namespace and deletes it.
func removeNamespace(name string) error {
	if err := killProcessesIn(name); err != nil {
		return err
	}
	return IP("netns", "del", name)
}

// Kill kills all processes in the namespace, including those that this package did not start, and
// waits until they are gone.
func (n *Namespace) Kill() error { return killProcessesIn(n.name) }

// killProcessesIn sends SIGKILL to all processes in the named namespace, and waits up to
// removalDeadline until they are gone.
func killProcessesIn(name string) error {
	deadline := time.NewTimer(removalDeadline)
	defer deadline.Stop()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for first := true; ; first = false {
		pids, err := pidsIn(name)
		if err != nil {
			return err
		}
		if len(pids) == 0 {
			return nil
		}
		if first {
			thawFileSystems(pids)
		}
		for _, pid := range pids {
			// An error means that the process has already exited, which is the goal.
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		select {
		case <-tick.C:
		case <-deadline.C:
			return fmt.Errorf("cannot empty namespace %q: processes %d survive SIGKILL", name, pids)
		}
	}
}

// thawFileSystems unfreezes the lab's ext4 file systems that the given processes have mounted,
// because a process that is blocked on a frozen file system survives SIGKILL. It ignores errors,
// since most file systems are not frozen.
func thawFileSystems(pids []int) {
	for _, pid := range pids {
		mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mounts", pid))
		if err != nil {
			continue // the process has exited
		}
		for line := range strings.Lines(string(mounts)) {
			words := strings.Fields(line)
			if len(words) < 3 || words[2] != "ext4" || !strings.Contains(words[1], "/"+namePrefix) {
				continue
			}
			if fd, err := unix.Open(fmt.Sprintf("/proc/%d/root%s", pid, words[1]), unix.O_RDONLY|unix.O_CLOEXEC, 0); err == nil {
				_ = unix.IoctlSetInt(fd, fiThaw, 0)
				_ = unix.Close(fd)
			}
		}
	}
}

// These are the ioctl requests FIFREEZE and FITHAW from linux/fs.h, which fsfreeze uses.
const (
	fiFreeze = 0xc0045877
	fiThaw   = 0xc0045878
)

// ipCommand returns a command that runs the ip program in its own process group. A terminal sends
// Ctrl-C to the whole foreground process group, which would otherwise interrupt the ip commands
// that clean up the lab.
func ipCommand(args ...string) *exec.Cmd {
	cmd := exec.Command("ip", args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return cmd
}

// pidsIn returns the IDs of the processes in a namespace. It omits this process, whose worker
// thread is inside.
func pidsIn(name string) ([]int, error) {
	out, err := ipCommand("netns", "pids", name).Output()
	if err != nil {
		return nil, fmt.Errorf("cannot list the processes of namespace %q: %w", name, err)
	}
	var pids []int
	for field := range strings.FieldsSeq(string(out)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, fmt.Errorf("cannot list the processes of namespace %q: %w", name, err)
		}
		if pid != os.Getpid() {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// RemoveLeftovers deletes the lab namespaces whose owning process has died, together with their
// processes and temporary directories.
func RemoveLeftovers() error {
	entries, err := os.ReadDir(namespaceDir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("cannot list the namespaces: %w", err)
	}
	var errs []error
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), namePrefix) {
			continue
		}
		lock, err := tryLockName(e.Name())
		if err != nil || lock == nil {
			errs = append(errs, err)
			continue
		}
		if _, err := os.Stat(filepath.Join(namespaceDir, e.Name())); errors.Is(err, os.ErrNotExist) {
			errs = append(errs, releaseLock(lock)) // its owner has just deleted it
			continue
		}
		errs = append(errs, removeNamespace(e.Name()))
		dirs, err := filepath.Glob(filepath.Join(os.TempDir(), e.Name()+"-*"))
		errs = append(errs, err)
		for _, dir := range dirs {
			errs = append(errs, os.RemoveAll(dir))
		}
		errs = append(errs, releaseLock(lock))
	}
	return errors.Join(errs...)
}

// tryLockName locks the lock file of a namespace name without blocking. It returns a nil file and
// no error if the name is already in use.
func tryLockName(name string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(lockDir, name), os.O_CREATE|os.O_RDWR, 0o600)
	if err == nil {
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	}
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, f.Close()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot lock namespace %q: %w", name, err)
	}
	// The previous owner may have removed the file between OpenFile and Flock. The lock would then
	// be on an unlinked file and protect nothing.
	held, err := f.Stat()
	if there, gone := os.Stat(f.Name()); err != nil || gone != nil || !os.SameFile(held, there) {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// releaseLock removes and closes a lock file that tryLockName returned.
func releaseLock(lock *os.File) error { return errors.Join(os.Remove(lock.Name()), lock.Close()) }

// IP runs the ip command of iproute2 with the given arguments. An error includes the command's
// output.
func IP(args ...string) error {
	out, err := ipCommand(args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("cannot run ip %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// Freeze blocks all writes to the file system that contains dir if the argument on is true, and
// unblocks them otherwise.
func Freeze(dir string, on bool) error {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	request := uint(fiThaw)
	if on {
		request = fiFreeze
	}
	return errors.Join(unix.IoctlSetInt(fd, request, 0), unix.Close(fd))
}
