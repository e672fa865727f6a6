// Package routers runs real BGP daemons for tests: FRR, BIRD, ExaBGP and gobgpd. They run in a
// dedicated network namespace, so that they can use loopback addresses without disturbing the host.
// The package parses each router's FlowSpec table into the types of package flowspec, so that a
// test can compare the announced rules with the rules that the router understood.
//
// A Lab owns the namespace and the processes in it. Its Start methods return a Router or a
// BlackholeRouter, and its Record methods report each received route as a Heard event. A Site is a
// further simulated machine with its own namespace and disk.
//
// The package knows nothing of clusters, documents or mitigations. Its callers are package faults
// and the integration tests. It requires Linux, root, and the Debian packages frr, bird2, exabgp,
// gobgpd and iproute2 (see Require).
package routers

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// Port is the TCP port on which the lab's routers listen for BGP.
const Port = 1790

// Config describes the BGP speakers from which the lab's routers accept sessions.
type Config struct {
	// Neighbours are the source addresses of the speakers.
	Neighbours []netip.Addr
	// ASN is the speakers' AS number. Each router has a different one, so the sessions are eBGP.
	ASN flowspec.ASN
}

// Lab is a network namespace and the processes that run in it. Create it with New and release it
// with Close.
type Lab struct {
	cfg Config
	ns  *Namespace
	dir string

	mu        sync.Mutex // guards processes and sites
	processes []*Process
	sites     []*Site
}

// New creates a lab with its own network namespace and a directory for files and logs. It first
// removes the leftovers of labs whose tests were killed.
func New(cfg Config) (*Lab, error) {
	if err := netns.RemoveLeftovers(); err != nil {
		return nil, err
	}
	ns, err := netns.New()
	if err != nil {
		return nil, err
	}
	return newLabWithTempDir(cfg, ns, ns.Name())
}

// NewLocal creates a lab without routers that shares the network namespace of the calling process.
// It does not require root.
func NewLocal() (*Lab, error) { return NewLocalWith(Config{}) }

// NewLocalWith is like NewLocal, but takes a Config, so that the lab can start routers that the
// calling process can reach.
func NewLocalWith(cfg Config) (*Lab, error) {
	ns, err := netns.Current()
	if err != nil {
		return nil, err
	}
	return newLabWithTempDir(cfg, ns, "tidegate-local")
}

func newLabWithTempDir(cfg Config, ns *Namespace, name string) (*Lab, error) {
	dir, err := os.MkdirTemp("", name+"-")
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot make a directory for the lab: %w", err), ns.Close())
	}
	return &Lab{cfg: cfg, ns: ns, dir: dir}, nil
}

// Dir returns the directory that holds the lab's configuration files, logs and control sockets.
// Close removes it.
func (l *Lab) Dir() string { return l.dir }

// Namespace returns the network namespace in which the lab's processes run.
func (l *Lab) Namespace() *Namespace { return l.ns }

// Close kills the lab's processes, including those that they started in turn, and removes the
// namespaces and the directory.
func (l *Lab) Close() error {
	l.mu.Lock()
	processes := slices.Clone(l.processes)
	sites := slices.Clone(l.sites)
	l.mu.Unlock()
	for _, s := range sites {
		// A process that is blocked on a frozen disk survives SIGKILL. The error is ignored because
		// most disks are not frozen.
		_ = s.Freeze(false)
	}
	for _, p := range slices.Backward(processes) {
		p.Kill()
	}
	err := l.killOrphans()
	for _, s := range sites {
		err = errors.Join(err, s.ns.Close())
	}
	return errors.Join(err, l.ns.Close(), os.RemoveAll(l.dir))
}

// killOrphans kills the processes whose command line contains a path in the lab's directory. This
// catches children that outlived their parent, such as the speaker of a killed node.
func (l *Lab) killOrphans() error {
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return fmt.Errorf("cannot list processes: %w", err)
	}
	for _, file := range all {
		line, err := os.ReadFile(file)
		if err != nil || !strings.Contains(string(line), l.dir+string(filepath.Separator)) {
			continue // The process has exited, or does not belong to this lab.
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if err == nil && pid != os.Getpid() {
			_ = syscall.Kill(pid, syscall.SIGKILL) // The process may have exited already.
		}
	}
	return nil
}

// Logs writes the last lines of every process's log to w.
func (l *Lab) Logs(w io.Writer, lines int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.processes {
		fmt.Fprintf(w, "--- %s (%s)\n", p.Name(), p.State())
		for _, line := range p.Tail(lines) {
			fmt.Fprintf(w, "    %s\n", line)
		}
	}
}

// Start starts a program in the lab's namespace. Its standard output and standard error go to
// name.log in the lab's directory.
func (l *Lab) Start(name string, argv ...string) (*Process, error) {
	p, err := l.ns.StartProcess(name, filepath.Join(l.dir, name+".log"), nil, argv...)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	l.processes = append(l.processes, p)
	l.mu.Unlock()
	return p, nil
}

// Until calls the function cond immediately and then at the given interval until it returns nil. If
// ctx is done first, the error wraps the context's cause and the last error that cond returned
// before then.
func Until(ctx context.Context, every time.Duration, cond func(context.Context) error) error {
	return sleep.Until(ctx, every, cond)
}

// Check returns an error if the most recently started process with the given name has exited, or if
// there is no such process.
func (l *Lab) Check(name string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range slices.Backward(l.processes) {
		if p.Name() == name {
			return p.Check()
		}
	}
	return fmt.Errorf("cannot check %q: never started", name)
}
