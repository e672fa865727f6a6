package topology

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/tidegate/tidegate/internal/lab/netns"
)

// Node is a machine of the lab.
type Node struct {
	spec    Spec
	network *Network
	ns      *netns.Namespace
	// view is where /proc shows the mounts and the root of the node.
	view string
	// containers are Docker's names for the node, one for each card of some routers; none: it is a namespace of ours. With containers ns
	// is nil if the node is no linux.
	containers []string
	// pid is a process in the network of the first container, which a restart changes; ns is the network that it began with.
	pid atomic.Int64

	mu    sync.Mutex // guards the fields below
	main  *netns.Process
	extra []string // further arguments of main
}

// Spec is what the file says of the node. It is not to be changed.
func (n *Node) Spec() Spec { return n.spec }

// Name is the node's name.
func (n *Node) Name() string { return n.spec.Name }

// Address is that on the management LAN.
func (n *Node) Address() netip.Addr { return n.spec.Management }

// Dir is the node's directory on this machine, __clabNodeDir__ in the file.
func (n *Node) Dir() string { return filepath.Join(n.network.options.Dir, n.spec.Name) }

// Log is the file with what the main process and the exec lines have printed.
func (n *Node) Log() string { return filepath.Join(n.Dir(), "log") }

// Command returns a command that will run on the node: in its network, with its binds visible, in the directory /. It is
// started and waited for like every other exec.Cmd, on any goroutine.
func (n *Node) Command(ctx context.Context, argv ...string) *exec.Cmd {
	if len(n.containers) > 0 { // its image may have nothing but its own program: only the network is the node's
		return exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + n.ns.Path(), "--"}, argv...)...)
	}
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{
		"--net=" + n.ns.Path(), "--mount=" + n.view + "/ns/mnt", "--root=" + n.view + "/root", "--",
	}, argv...)...)
	cmd.Env = n.environment()
	return cmd
}

// StartCommand starts what Command returned, to die with this process: the namespaces of a deployed lab outlive it.
func (n *Node) StartCommand(cmd *exec.Cmd) error { return n.ns.Start(cmd) }

// Path is where commands, and functions given to Do, find what the node has at that path: /tidegate, or a bind.
func (n *Node) Path(path string) string {
	if len(n.containers) == 0 {
		return path
	}
	if path == program {
		return n.network.options.Binary
	}
	for _, b := range n.spec.Binds {
		if rest, ok := strings.CutPrefix(path, b.Target); ok {
			return place(b.Source, n.network.options.Dir, n.Name()) + rest
		}
	}
	return path
}

// program is our program as every node has it.
const program = "/tidegate"

func (n *Node) environment() []string { return slices.Concat(os.Environ(), n.spec.Env) }

// run runs an exec line to its end.
func (n *Node) run(ctx context.Context, argv []string) error {
	out, err := n.Command(ctx, argv...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("node %s: cannot run %q: %w: %s", n.Name(), strings.Join(argv, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// Do runs f on a thread of the node: sockets that f itself opens, and files that it names, are the node's. Goroutines that
// f starts do not run there.
func (n *Node) Do(f func() error) error { return n.ns.Do(f) }

// Run is Do for a function that runs long.
func (n *Node) Run(f func() error) error { return n.ns.Run(f) }

// Dial connects from the node to a literal address, for grpc.WithContextDialer.
func (n *Node) Dial(ctx context.Context, address string) (net.Conn, error) {
	return n.ns.Dial(ctx, address)
}

// Start starts the main process, if there is one to start and it does not run.
func (n *Node) Start() error {
	if len(n.containers) > 0 {
		return n.restart()
	}
	argv := slices.Concat(n.spec.Entrypoint, n.spec.Cmd)
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(argv) == 0 || n.running() {
		return nil
	}
	p, err := n.ns.Process(n.Name(), n.Log(), n.spec.Env, append(argv, n.extra...)...)
	if err != nil {
		return err
	}
	n.main = p
	return nil
}

// RestartWith kills a node that is no container, and starts it with further arguments. Later starts have them too.
func (n *Node) RestartWith(extra ...string) error {
	if err := n.Kill(); err != nil {
		return err
	}
	n.mu.Lock()
	n.main = nil
	n.extra = extra
	n.mu.Unlock()
	return n.Start()
}

// process is the main process that was started last; nil if there was none.
func (n *Node) process() *netns.Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.main
}

// running needs mu.
func (n *Node) running() bool { return n.main != nil && n.main.Check() == nil }

// Running reports whether the main process lives.
func (n *Node) Running() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.running()
}

// Check is an error with the last lines of the log if the main process has ended.
func (n *Node) Check() error {
	if main := n.process(); main != nil {
		return main.Check()
	}
	return nil
}

// Stop asks the main process to end with SIGTERM and waits; it is killed when ctx is done before. What is left of the
// node's processes is killed, as when a container stops.
func (n *Node) Stop(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.running() {
		if _, err := n.main.Stop(ctx); err != nil {
			return err
		}
	}
	return n.ns.Kill()
}

// Kill ends all processes of the node with SIGKILL and waits until they are gone.
func (n *Node) Kill() error {
	if len(n.containers) > 0 {
		_, err := n.docker("kill")
		return err
	}
	return n.ns.Kill()
}

// Pause stops all processes of the node where they are; its kernel goes on answering pings and keeping connections.
func (n *Node) Pause() error {
	if len(n.containers) > 0 {
		_, err := n.docker("pause")
		return err
	}
	return n.signal(syscall.SIGSTOP)
}

// Resume lets them go on.
func (n *Node) Resume() error {
	if len(n.containers) > 0 {
		_, err := n.docker("unpause")
		return err
	}
	return n.signal(syscall.SIGCONT)
}

func (n *Node) signal(s syscall.Signal) error {
	pids, err := n.ns.Processes()
	for _, pid := range pids {
		_ = syscall.Kill(pid, s) // gone by now is as good
	}
	return err
}
