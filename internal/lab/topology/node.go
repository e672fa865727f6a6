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

// Node is one machine of a running lab: a namespace that Up created, or containers that
// containerlab deployed.
type Node struct {
	spec    Spec
	network *Network
	ns      *netns.Namespace
	// threadProcDir is the /proc directory of the namespace's worker thread, through which nsenter
	// finds the node's mounts and root.
	threadProcDir string
	// containers holds the Docker names of the node's containers. Some routers have one container
	// per line card. The list is empty if Up created the node. If the node is a container of a kind
	// other than "linux", the field ns is nil.
	containers []string
	// pid is the ID of a process in the first container's network namespace. Restarting the
	// container updates this field, while the field ns keeps referring to the original namespace.
	pid atomic.Int64

	mu        sync.Mutex // guards the fields below
	main      *netns.Process
	extraArgs []string // additional arguments for main
}

// Spec returns the node's settings from the topology file. The caller must not modify its slices or
// maps.
func (n *Node) Spec() Spec { return n.spec }

// Name returns the node's name.
func (n *Node) Name() string { return n.spec.Name }

// Address returns the node's address in the management network.
func (n *Node) Address() netip.Addr { return n.spec.Management }

// Dir returns the node's directory on the host, which the topology file calls __clabNodeDir__.
func (n *Node) Dir() string { return filepath.Join(n.network.options.Dir, n.spec.Name) }

// Log returns the path of the file that receives the output of the node's main process.
func (n *Node) Log() string { return filepath.Join(n.Dir(), "log") }

// Command returns a command that runs in the node's network namespace. Unless the node is a
// container, the command also sees the node's binds and runs in the directory /. Like any exec.Cmd,
// it can be started and waited for on any goroutine.
func (n *Node) Command(ctx context.Context, argv ...string) *exec.Cmd {
	if len(n.containers) > 0 {
		// A container image may hold only its own program, so enter just the network namespace.
		return exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + n.ns.Path(), "--"}, argv...)...)
	}
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{
		"--net=" + n.ns.Path(), "--mount=" + n.threadProcDir + "/ns/mnt", "--root=" + n.threadProcDir + "/root", "--",
	}, argv...)...)
	cmd.Env = n.environment()
	return cmd
}

// StartCommand starts a command from Command so that it is killed when this process dies. That is
// needed in a deployed lab, whose namespaces outlive this process.
func (n *Node) StartCommand(cmd *exec.Cmd) error { return n.ns.Start(cmd) }

// Path translates a path on the node, such as /tidegate or a bind target, to the path that Command
// and Do must use. For a container, that is the corresponding host path. Otherwise the path is
// unchanged.
func (n *Node) Path(path string) string {
	if len(n.containers) == 0 {
		return path
	}
	if path == programPath {
		return n.network.options.Binary
	}
	for _, b := range n.spec.Binds {
		if rest, ok := strings.CutPrefix(path, b.Target); ok {
			return expandDirVariables(b.Source, n.network.options.Dir, n.Name()) + rest
		}
	}
	return path
}

// programPath is the path of the tidegate binary on every node.
const programPath = "/tidegate"

func (n *Node) environment() []string { return slices.Concat(os.Environ(), n.spec.Env) }

// runCommand runs a command on the node and waits for it. An error includes the command's output.
func (n *Node) runCommand(ctx context.Context, argv []string) error {
	out, err := n.Command(ctx, argv...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("node %s: cannot run %q: %w: %s", n.Name(), strings.Join(argv, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// Do runs f on the node's worker thread, so that f opens sockets in the node's network and, unless
// the node is a container, sees the node's files. Goroutines that f starts run outside the node.
func (n *Node) Do(f func() error) error { return n.ns.Do(f) }

// Run is like Do, but gives a long-running f its own thread. That thread enters the node's network,
// but not its file system.
func (n *Node) Run(f func() error) error { return n.ns.Run(f) }

// Dial opens a TCP connection from the node to a literal IP address and port. It fits
// grpc.WithContextDialer.
func (n *Node) Dial(ctx context.Context, address string) (net.Conn, error) {
	return n.ns.Dial(ctx, address)
}

// Start starts the node's main process, unless it has none or it is already running. In a deployed
// lab, it starts the node's containers.
func (n *Node) Start() error {
	if len(n.containers) > 0 {
		return n.restartContainers()
	}
	argv := slices.Concat(n.spec.Entrypoint, n.spec.Cmd)
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(argv) == 0 || n.runningLocked() {
		return nil
	}
	p, err := n.ns.StartProcess(n.Name(), n.Log(), n.spec.Env, append(argv, n.extraArgs...)...)
	if err != nil {
		return err
	}
	n.main = p
	return nil
}

// RestartWith kills the node's processes and starts the main process with additional arguments,
// which later starts use too. The node must not be a container.
func (n *Node) RestartWith(extra ...string) error {
	if err := n.Kill(); err != nil {
		return err
	}
	n.mu.Lock()
	n.main = nil
	n.extraArgs = extra
	n.mu.Unlock()
	return n.Start()
}

// mainProcess returns the most recently started main process, or nil if there is none.
func (n *Node) mainProcess() *netns.Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.main
}

// runningLocked reports whether the main process is running. The caller must hold n.mu.
func (n *Node) runningLocked() bool { return n.main != nil && n.main.Check() == nil }

// Running reports whether the main process is running.
func (n *Node) Running() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.runningLocked()
}

// Check returns an error with the last log lines if the main process has exited.
func (n *Node) Check() error {
	if main := n.mainProcess(); main != nil {
		return main.Check()
	}
	return nil
}

// Stop sends SIGTERM to the main process and waits for it. It then kills the node's remaining
// processes, as when a container stops. If ctx is done first, Stop kills the main process and
// returns an error.
func (n *Node) Stop(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.runningLocked() {
		if _, err := n.main.Stop(ctx); err != nil {
			return err
		}
	}
	return n.ns.Kill()
}

// Kill sends SIGKILL to all processes of the node and waits until they are gone.
func (n *Node) Kill() error {
	if len(n.containers) > 0 {
		_, err := n.runDocker("kill")
		return err
	}
	if err := n.ns.Kill(); err != nil {
		return err
	}
	// A process leaves the namespace when its first thread exits, but holds its file locks until the
	// last one does. A restart before that would find the data directory locked.
	if main := n.mainProcess(); main != nil {
		<-main.Ended()
	}
	return nil
}

// Pause suspends all processes of the node. The kernel still answers pings and keeps connections
// open.
func (n *Node) Pause() error {
	if len(n.containers) > 0 {
		_, err := n.runDocker("pause")
		return err
	}
	return n.signalAll(syscall.SIGSTOP)
}

// Resume continues the processes that Pause has suspended.
func (n *Node) Resume() error {
	if len(n.containers) > 0 {
		_, err := n.runDocker("unpause")
		return err
	}
	return n.signalAll(syscall.SIGCONT)
}

func (n *Node) signalAll(s syscall.Signal) error {
	pids, err := n.ns.Processes()
	for _, pid := range pids {
		_ = syscall.Kill(pid, s) // it may have exited already
	}
	return err
}
