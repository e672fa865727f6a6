package faults

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// dir returns the directory with the files that init wrote for the node.
func (n *node) dir() string { return filepath.Dir(n.configFile) }

// clockFile returns the file from which a build with the tag "faults" reads the offset of the
// node's wall clock.
func (n *node) clockFile() string { return n.dir() + ".clock" }

// newName returns a name that no node has had.
func (l *Life) newName() string {
	l.names++
	return fmt.Sprintf("n%d", l.names)
}

// freeAddress returns a random address that no machine has now.
func (l *Life) freeAddress() netip.Addr {
	for {
		a := labAddress(byte(1 + l.rng.IntN(machineAddresses)))
		if a != l.first.address && !slices.ContainsFunc(l.nodes, func(n *node) bool { return n.address == a }) {
			return a
		}
	}
}

// newMachine returns a node on a new machine, which has no files yet.
func (l *Life) newMachine(id string, address netip.Addr) (n *node, err error) {
	l.machines++
	name := fmt.Sprintf("m%d", l.machines)
	n = &node{id: id, address: address, binary: l.cli, configFile: filepath.Join(l.lab.Dir(), name, "node.yaml")}
	n.site, err = l.lab.Site(name, netip.PrefixFrom(address, subnetBits), 0)
	return n, err
}

// run runs a program on the node's machine. The error includes the end of its output.
func (l *Life) run(ctx context.Context, n *node, argv ...string) error {
	l.files++
	p, err := n.site.Start(fmt.Sprintf("command-%d", l.files), argv...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, conditionTimeout)
	defer cancel()
	code, err := p.Wait(ctx)
	if err == nil && code != 0 {
		err = fmt.Errorf("%s: exit code %d: %s", strings.Join(argv, " "), code, strings.Join(p.Tail(10), "\n"))
	}
	return err
}

// command runs a tidegate command against the cluster, once, with a timeout for a busy machine.
func (l *Life) command(ctx context.Context, args ...string) error {
	l.cfg.Log("  tidegate %s", strings.Join(args, " "))
	return l.runCLI(ctx, append(args, "--timeout", "1m")...)
}

// localCommand runs a tidegate command on the node's machine.
func (l *Life) localCommand(ctx context.Context, n *node, args ...string) error {
	l.cfg.Log("  %s: tidegate %s", n.id, strings.ReplaceAll(strings.Join(args, " "), l.lab.Dir()+"/", ""))
	return l.run(ctx, n, append([]string{l.cli}, args...)...)
}

// startNode starts the node with its default speaker, and waits until it accepts connections.
func (l *Life) startNode(ctx context.Context, n *node) (err error) {
	l.cfg.Log("  %s starts at %s", n.id, n.address)
	if n.process, err = n.site.Start(n.id, "env", clockVariable+"="+n.clockFile(), n.binary, "serve", "--config", n.configFile); err != nil {
		return err
	}
	if n.api, err = l.connect(n, l.adminDir); err != nil {
		return err
	}
	l.conns = append(l.conns, n.api)
	err = await(ctx, n.id+" to listen", func(ctx context.Context) error {
		if n.process.Check() != nil {
			return nil
		}
		conn, err := l.lab.Namespace().Dial(ctx, n.apiAddress())
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return errors.Join(err, n.process.Check())
}

// stopNode ends the node with SIGTERM, which also ends its speaker.
func (l *Life) stopNode(ctx context.Context, n *node) error {
	l.cfg.Log("  %s stops", n.id)
	ctx, cancel := context.WithTimeout(ctx, conditionTimeout)
	defer cancel()
	code, err := n.process.Stop(ctx)
	if err == nil && code != 0 {
		err = n.process.Check()
	}
	return err
}

// killController ends the node with SIGKILL, which leaves its speaker running.
func (l *Life) killController(n *node) error {
	l.cfg.Log("  %s is killed", n.id)
	err := n.process.Check()
	n.process.Kill()
	return err
}

// restartNode stops the node, starts it with the given binary, and waits until all nodes are ready.
func (l *Life) restartNode(ctx context.Context, n *node, binary string) error {
	n.binary = binary
	return inTurn(
		func() error { return l.stopNode(ctx, n) },
		func() error { return l.startNode(ctx, n) },
		func() error { return l.awaitOneLeader(ctx) },
	)
}

// startCollector starts the machine's collector with the command that init prints, and makes the
// router export to it.
func (l *Life) startCollector(n *node) (err error) {
	const script = `cd "$1" && . ./flows.env && eval 'exec "$0" flows' "$OPTIONS"`
	n.collector, err = n.site.Start(n.id+"-flows", "sh", "-c", script, l.cli, n.dir())
	l.exporter.setCollector(n.address, true)
	return err
}

// stopCollector ends the machine's collector with SIGTERM.
func (l *Life) stopCollector(ctx context.Context, n *node) error {
	ctx, cancel := context.WithTimeout(ctx, conditionTimeout)
	defer cancel()
	if err := n.collector.Check(); err != nil {
		return err
	}
	_, err := n.collector.Stop(ctx)
	return err
}

func (l *Life) restartCollector(ctx context.Context, n *node) error {
	l.cfg.Log("  the collector of %s restarts", n.id)
	if err := l.stopCollector(ctx, n); err != nil {
		return err
	}
	return l.startCollector(n)
}

// startMachine starts the machine's node and collector.
func (l *Life) startMachine(ctx context.Context, n *node) error {
	if err := l.startNode(ctx, n); err != nil {
		return err
	}
	return l.startCollector(n)
}

// killMachine kills all processes on the node's machine.
func (l *Life) killMachine(n *node) error {
	l.cfg.Log("  the machine of %s dies", n.id)
	// Kill the controller first, because it would start its speaker again.
	n.process.Kill()
	n.collector.Kill()
	return signalMachine(n, syscall.SIGKILL)
}

// discardMachine kills all processes on the node's machine, and frees its address.
func (l *Life) discardMachine(ctx context.Context, n *node) error {
	l.nodes = l.otherNodes(n)
	if l.wrongClock == n {
		l.wrongClock = nil
	}
	l.exporter.setCollector(n.address, false)
	if err := l.killMachine(n); err != nil || n == l.first {
		return err
	}
	return l.run(ctx, n, "ip", "address", "flush", "dev", "eth0")
}

// editFile replaces the matches of a regular expression in a file.
func editFile(path, pattern, replacement string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, regexp.MustCompile(pattern).ReplaceAll(text, []byte(replacement)), 0o600)
}
