package routers

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// Heard is a route or session event that a recording router reported.
type Heard struct {
	// At is the time at which the event was read from the router's log, up to about 20 ms after it
	// was logged. It has a monotonic clock reading.
	At   time.Time
	From netip.Addr
	// Kind is the type of the event.
	Kind HeardKind
	// Key identifies the rule. It is empty for SessionUp and SessionDown.
	Key flowspec.Key
}

// HeardKind is the type of a router event.
type HeardKind int

// The types of router event. Lost means that a rule was removed because its session ended.
const (
	Announced HeardKind = iota
	Withdrawn
	Lost
	SessionUp
	SessionDown
)

const birdRecordConfig = `log "{{.Dir}}/bird-record.log" all;
timeformat log iso long us;
mrtdump "{{.Dir}}/bird.mrt";
router id {{.Address}};
flow4 table flowtab4;
flow6 table flowtab6;
protocol device {}
{{- range $i, $n := .Neighbours}}
protocol bgp n{{$i}} {
  debug { states, routes, events }; mrtdump { states, messages };
  local {{$.Address}} port {{$.Port}} as {{$.ASN}};
  neighbor {{$n}} as {{$.NeighbourASN}};
  multihop; strict bind on; passive on; error wait time 1, 5; hold time 30;
  flow4 { table flowtab4; import all; export none; };
  flow6 { table flowtab6; import all; export none; };
}
{{- end}}
`

// RecordBIRD starts BIRD and calls onEvent for each change of its FlowSpec tables and sessions,
// until ctx is done. BIRD also dumps the BGP messages to bird.mrt in the lab's directory (RFC
// 6396).
func (l *Lab) RecordBIRD(ctx context.Context, address netip.Addr, asn flowspec.ASN, onEvent func(Heard)) (Router, error) {
	r, err := l.startBIRD(ctx, birdRecordConfig, address, asn)
	if err != nil {
		return nil, err
	}
	// The map down marks the BIRD protocols whose session has ended. Their routes are reported as
	// lost instead of withdrawn.
	down := make(map[string]bool)
	go followLogs(ctx, onEvent, &logTail{path: filepath.Join(l.dir, "bird-record.log"), handleLine: func(line string, at time.Time) error {
		h, ok, err := l.parseBIRDLogLine(line, down)
		h.At = at
		if err == nil && ok {
			onEvent(h)
		}
		return err
	}})
	return r, nil
}

// parseBIRDLogLine parses one line of BIRD's log and reports whether it is an event. It updates the
// map down, which marks the sessions that have ended.
func (l *Lab) parseBIRDLogLine(line string, down map[string]bool) (Heard, bool, error) {
	_, text, ok := strings.Cut(line, "<TRACE> ")
	if !ok {
		return Heard{}, false, nil
	}
	head, rest, _ := strings.Cut(text, " ")
	name, _, _ := strings.Cut(strings.TrimSuffix(head, ":"), ".")
	i, err := strconv.Atoi(strings.TrimPrefix(name, "n"))
	if err != nil || i >= len(l.cfg.Neighbours) {
		return Heard{}, false, nil
	}
	h := Heard{From: l.cfg.Neighbours[i]}
	switch rest {
	case "State changed to up":
		down[name] = false
		h.Kind = SessionUp
		return h, true, nil
	case "State changed to stop", "State changed to flush", "State changed to down":
		was := down[name]
		down[name] = true
		h.Kind = SessionDown
		return h, !was, nil
	}
	switch {
	case strings.HasPrefix(rest, "> added "), strings.HasPrefix(rest, "> updated "):
		h.Kind = Announced
	case strings.HasPrefix(rest, "> removed ") && down[name]:
		h.Kind = Lost
	case strings.HasPrefix(rest, "> removed "):
		h.Kind = Withdrawn
	default:
		return Heard{}, false, nil
	}
	_, body, _ := strings.Cut(rest, "{ ")
	body, _, ok = strings.Cut(body, "; }")
	if !ok {
		return Heard{}, false, fmt.Errorf("cannot parse %q from bird", line)
	}
	comps, err := parseBIRDMatch(body)
	if err != nil {
		return Heard{}, false, fmt.Errorf("cannot parse %q from bird: %w", line, err)
	}
	family := flowspec.IPv4
	if strings.Contains(rest, "flow6 {") {
		family = flowspec.IPv6
	}
	m, err := flowspec.NewMatch(family, comps...)
	h.Key = m.Key()
	return h, true, err
}

// RecordGoBGP starts gobgpd and calls onEvent for each rule that it receives or that is withdrawn,
// and for each session change, until ctx is done.
func (l *Lab) RecordGoBGP(ctx context.Context, address netip.Addr, asn flowspec.ASN, onEvent func(Heard)) (Router, error) {
	r, err := l.StartGoBGP(ctx, address, asn)
	if err != nil {
		return nil, err
	}
	if _, err := l.Start("gobgp-monitor", "gobgp", "-u", address.String(), "-p", "50051", "-j", "monitor", "adj-in"); err != nil {
		return nil, err
	}
	go followGoBGP(ctx, l.dir, onEvent)
	return r, nil
}

// followGoBGP tails the logs of gobgpd and of "gobgp monitor" in dir, and calls onEvent for each
// event until ctx is done.
func followGoBGP(ctx context.Context, dir string, onEvent func(Heard)) {
	up := make(map[netip.Addr]bool)
	sessions := &logTail{path: filepath.Join(dir, "gobgpd.log"), handleLine: func(line string, at time.Time) error {
		h, ok := parseGoBGPSessionEvent(line)
		if ok {
			h.At = at
			up[h.From] = h.Kind == SessionUp
			onEvent(h)
		}
		return nil
	}}
	rules := &logTail{path: filepath.Join(dir, "gobgp-monitor.log"), handleLine: func(line string, at time.Time) error {
		return parseGoBGPMonitorLine(line, func(h Heard) {
			if up[h.From] {
				// The rule is reported only while its session is up. If the session log has already
				// reported the end of the session, the rule is gone.
				h.At = at
				onEvent(h)
			}
		})
	}}
	followLogs(ctx, onEvent, sessions, rules)
}

// parseGoBGPSessionEvent parses one line of gobgpd's log, and reports whether it is the start or
// the end of a session.
func parseGoBGPSessionEvent(line string) (Heard, bool) {
	var in struct {
		Key netip.Addr `json:"Key"`
		Msg string     `json:"msg"`
	}
	if json.Unmarshal([]byte(line), &in) != nil || !in.Key.IsValid() {
		return Heard{}, false // Other lines have no peer address, or are not JSON.
	}
	switch in.Msg {
	case "Peer Up":
		return Heard{From: in.Key, Kind: SessionUp}, true
	case "Peer Down":
		return Heard{From: in.Key, Kind: SessionDown}, true
	}
	return Heard{}, false
}

// parseGoBGPMonitorLine parses one line of "gobgp -j monitor adj-in", and calls onEvent for each
// rule in it.
func parseGoBGPMonitorLine(line string, onEvent func(Heard)) error {
	var paths []struct {
		gobgpPath
		Withdrawal bool
	}
	if err := json.Unmarshal([]byte(line), &paths); err != nil {
		return fmt.Errorf("cannot parse %q from gobgpd: %w", line, err)
	}
	for _, p := range paths {
		var comps []flowspec.Component
		for _, v := range p.NLRI.Value {
			c, err := v.toComponent()
			if err != nil {
				return fmt.Errorf("cannot parse %q from gobgpd: %w", line, err)
			}
			comps = append(comps, c)
		}
		if len(comps) == 0 {
			continue // This is an End-of-RIB marker.
		}
		family := flowspec.IPv4
		if comps[0].Prefix.Addr().Is6() {
			family = flowspec.IPv6
		}
		m, err := flowspec.NewMatch(family, comps...)
		if err != nil {
			return fmt.Errorf("cannot parse %q from gobgpd: %w", line, err)
		}
		h := Heard{From: p.NeighborIP, Key: m.Key()}
		if p.Withdrawal {
			h.Kind = Withdrawn
		}
		onEvent(h)
	}
	return nil
}

// followInterval is the interval at which log files are polled for new lines.
const followInterval = 20 * time.Millisecond

// logTail reads the lines that are appended to a log file.
type logTail struct {
	path       string
	handleLine func(line string, at time.Time) error
	offset     int64
	pending    []byte // data after the last handled line
}

// readAppended reads the data that was appended to the file since the last call, and adds it to
// t.pending.
func (t *logTail) readAppended() {
	f, err := os.Open(t.path)
	if err != nil {
		return // The file does not exist yet.
	}
	defer func() { _ = f.Close() }() // The file is only read, so the error is irrelevant.
	buf := make([]byte, 64<<10)
	for err == nil {
		var n int
		n, err = f.ReadAt(buf, t.offset)
		t.offset += int64(n)
		t.pending = append(t.pending, buf[:n]...)
	}
}

// followLogs passes each new line of the files to that file's handleLine function, until ctx is
// done.
//
// The order of lines across files is unknown. followLogs reads the files in reverse order and
// handles them in the given order, so a file earlier in the list may run ahead of a later one, but
// never lags behind it.
//
// If handleLine fails, followLogs calls onEvent with a withdrawal that has no neighbour and whose
// key holds the line, so that it cannot be mistaken for a real rule.
func followLogs(ctx context.Context, onEvent func(Heard), files ...*logTail) {
	for sleep.For(ctx, followInterval) == nil {
		for _, t := range slices.Backward(files) {
			t.readAppended()
		}
		at := time.Now()
		for _, t := range files {
			for {
				line, after, ok := bytes.Cut(t.pending, []byte("\n"))
				if !ok {
					break
				}
				if len(line) > 0 && t.handleLine(string(line), at) != nil {
					onEvent(Heard{At: at, Kind: Withdrawn, Key: flowspec.Key("unreadable: " + string(line))})
				}
				t.pending = after
			}
		}
	}
}
