package drill

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lab/detector"
	"github.com/tidegate/tidegate/internal/lab/topology"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// binaryPath is the path of the tidegate program inside the lab's nodes.
const binaryPath = "/tidegate"

// startDetector starts the scenario's detector, which sees the traffic that arrives at the edge
// routers before any rule is applied. It returns nil if the scenario has no detector.
func (p *scenarioRun) startDetector(ctx context.Context) (*process, error) {
	node := p.testbed.net.Node(DetectorNode)
	switch p.scenario.Detector {
	case Threshold:
		return p.testbed.startProcess(ctx, node, nil, func(line []byte) error { return p.handleDetectorLine(ctx, line) }, node.Path(binaryPath), "lab", "detect",
			"--server", p.testbed.servers[0]+","+p.testbed.servers[1]+","+p.testbed.servers[2], "--tls-dir", node.Path("/lab/tls"),
			"--interface", "eth1,eth2", "--threshold", "300", "--update", "1s")
	case FastNetMon:
		return p.startFastNetMon(ctx, node)
	case Flows:
		return p.startFlowDetector(ctx, node)
	default:
		return nil, nil
	}
}

// handleDetectorLine parses one JSON log line of the threshold detector and records it as an event.
// It skips updates whose verdict is not "mitigated".
func (p *scenarioRun) handleDetectorLine(ctx context.Context, line []byte) error {
	if !p.waitStarted(ctx) {
		return nil
	}
	var l detector.LogRecord
	if err := json.Unmarshal(line, &l); err != nil {
		return fmt.Errorf("cannot parse the detector's output: %w", err)
	}
	e := Event{At: Offset(l.At.Sub(p.began)), Kind: Signalled, Who: p.scenario.Detector.description(), Code: l.Code}
	if l.Target != "" {
		e.Targets = []string{l.Target}
	}
	switch {
	case l.Kind == "end":
		e.Kind, e.Text = Noted, "reports that an attack has ended"
	case l.Kind == "update" && l.Verdict != "mitigated":
		return nil
	default:
		e.Text = fmt.Sprintf("reports %s on %s, %.0f packets/s: %s (%s)", l.Vector, l.Target, l.PacketsPerSecond, l.Verdict, l.Code)
	}
	p.recordEvent(e)
	return nil
}

// fastNetMonWarmUp is how long FastNetMon observes traffic before it starts to ban hosts.
const fastNetMonWarmUp = 4 * time.Second

// startFastNetMon starts FastNetMon Community on the node and waits for it to warm up. FastNetMon
// reports attacks by running `tidegate signal fastnetmon`.
func (p *scenarioRun) startFastNetMon(ctx context.Context, node *topology.Node) (*process, error) {
	f := detector.FastNetMon{
		Dir: filepath.Join(node.Dir(), "fastnetmon-"+p.scenario.Name), Interfaces: []string{"eth1", "eth2"}, Threshold: 500,
		Program: node.Path(binaryPath), Servers: p.testbed.servers, TLSDir: node.Path("/lab/tls"),
	}
	for _, official := range []string{"203.0.113.0/24", "198.51.100.0/24", "2001:db8:113::/48", "2001:db8:100::/48"} {
		f.Inside = append(f.Inside, netip.MustParsePrefix(official))
	}
	if err := os.RemoveAll(f.Dir); err != nil {
		// Remove the state of earlier runs, or attacks recorded there would not count as new.
		return nil, fmt.Errorf("cannot reset FastNetMon's state: %w", err)
	}
	argv, err := f.Write()
	if err != nil {
		return nil, err
	}
	started, err := p.testbed.startProcess(ctx, node, nil, func([]byte) error { return nil }, argv...)
	if err != nil {
		return nil, err
	}
	go p.watchBans(ctx, filepath.Join(f.Dir, "attacks"))
	return started, sleep.For(ctx, fastNetMonWarmUp)
}

// watchBans records a signal event for each host that FastNetMon bans, until ctx is done. It polls
// dir, where a file about the victim is written before the signal is sent.
func (p *scenarioRun) watchBans(ctx context.Context, dir string) {
	if !p.waitStarted(ctx) {
		return
	}
	recorded := map[string]bool{}
	t := time.NewTicker(pollInterval / 2)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		// A file that cannot be examined now is tried again at the next tick.
		files, _ := fs.Glob(os.DirFS(dir), "[0-9a-f]*.json")
		for _, name := range files {
			info, err := os.Stat(filepath.Join(dir, name))
			if err != nil || recorded[name] {
				continue
			}
			recorded[name] = true
			victim := strings.ReplaceAll(strings.TrimSuffix(name, ".json"), "-", ":")
			p.recordEvent(Event{
				At: Offset(info.ModTime().Sub(p.began)), Kind: Signalled, Who: FastNetMon.description(), Targets: []string{victim}, Text: "bans " + victim + " and calls tidegate",
			})
		}
	}
}
