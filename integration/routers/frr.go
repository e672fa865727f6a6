package routers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// bgpdPath is the path of FRR's BGP daemon on Debian.
const bgpdPath = "/usr/lib/frr/bgpd"

// frrConfig is the template of bgpd's initial configuration. bgpd accepts and displays rules, but
// does not enforce them. Martian next hops are allowed because the lab's neighbours have loopback
// addresses.
const frrConfig = `hostname frr
router bgp {{.ASN}}
 bgp router-id {{.Address}}
 bgp allow-martian-nexthop
`

// frr is a running FRR bgpd daemon.
type frr struct{ daemon }

// StartFRR starts FRR's bgpd with FlowSpec sessions for the lab's neighbours, and waits until they
// can connect.
func (l *Lab) StartFRR(ctx context.Context, address netip.Addr, asn flowspec.ASN) (Router, error) {
	return l.StartFRRWith(ctx, l.sessionConfig(setup.FRR, wanted.FlowSpec, address, asn), asn, address)
}

// StartFRRWith is like StartFRR, but takes the session configuration as text, and also listens on
// any additional addresses given.
func (l *Lab) StartFRRWith(ctx context.Context, text string, asn flowspec.ASN, address netip.Addr, more ...netip.Addr) (Router, error) {
	return l.startAndConfigureFRR(ctx, text, []string{"-Z", "-n"}, asn, address, more...)
}

// startAndConfigureFRR starts bgpd and loads the given configuration text. The argument options
// holds the command-line flags that disable zebra or locate its socket.
func (l *Lab) startAndConfigureFRR(ctx context.Context, text string, options []string, asn flowspec.ASN, address netip.Addr, more ...netip.Addr) (Router, error) {
	r, err := l.startFRR(ctx, options, address, asn, more...)
	if err != nil {
		return nil, err
	}
	return r, r.loadConfig(ctx, text)
}

// loadConfig loads a configuration through vtysh, as an operator would, and waits until no
// neighbour is idle. FRR rejects connections for a second after it has loaded a configuration.
func (r *frr) loadConfig(ctx context.Context, text string) error {
	file := filepath.Join(r.lab.dir, "frr.conf")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return fmt.Errorf("cannot write configuration: %w", err)
	}
	if _, err := r.lab.commandOutput(ctx, "vtysh", "--vty_socket", filepath.Join(r.lab.dir, "frr"), "-f", file); err != nil {
		return err
	}
	return r.waitUntilReady(ctx, func(ctx context.Context) error {
		out, err := r.vtysh(ctx, "show bgp summary")
		if err == nil && bytes.Contains(out, []byte("Idle")) {
			err = errors.New("a neighbour is idle")
		}
		return err
	})
}

// startFRR starts FRR's bgpd without sessions, and waits until it answers vtysh.
func (l *Lab) startFRR(ctx context.Context, options []string, address netip.Addr, asn flowspec.ASN, more ...netip.Addr) (*frr, error) {
	config, err := l.writeConfig("bgpd.conf", frrConfig, address, asn)
	if err != nil {
		return nil, err
	}
	sockets := filepath.Join(l.dir, "frr")
	if err := os.MkdirAll(sockets, 0o700); err != nil {
		return nil, fmt.Errorf("cannot make the directory of frr: %w", err)
	}
	argv := []string{
		bgpdPath, "-S", "-p", fmt.Sprint(Port), "-f", config,
		"-i", filepath.Join(sockets, "bgpd.pid"), "--vty_socket", sockets, "-A", "127.0.0.1", "-P", "0", "--log", "stdout",
	}
	argv = append(argv, options...)
	for _, a := range append([]netip.Addr{address}, more...) {
		argv = append(argv, "-l", a.String())
	}
	p, err := l.Start("frr", argv...)
	if err != nil {
		return nil, err
	}
	r := &frr{daemon{Process: p, lab: l, address: address, asn: asn}}
	return r, r.waitUntilReady(ctx, func(ctx context.Context) error {
		_, err := r.vtysh(ctx, "show bgp summary")
		return err
	})
}

func (r *frr) vtysh(ctx context.Context, command string) ([]byte, error) {
	return r.lab.commandOutput(ctx, "vtysh", "--vty_socket", filepath.Join(r.lab.dir, "frr"), "-d", "bgpd", "-c", command)
}

// Table implements Router.
func (r *frr) Table(ctx context.Context) ([]Seen, error) {
	entries, err := r.Entries(ctx)
	return fullyParsedPaths("frr", entries, err)
}

// Entries implements Lister. It parses FRR's text output, because FRR's JSON output for this table
// is not valid JSON.
func (r *frr) Entries(ctx context.Context) ([]Entry, error) {
	return readBothFamilies(func(f flowspec.Family) ([]Entry, error) {
		text, err := r.vtysh(ctx, "show bgp "+strings.ToLower(f.String())+" flowspec detail")
		return parseFRREntries(f, string(text)), err
	})
}

// Shown implements Router. It clears the AND flag of numeric operators, because FRR prints a comma
// for both AND and OR: ">= 1000 , <= 1500" may be a range or match all packets. It also clears the
// informational ASN of a rate limit, which FRR does not print.
func (r *frr) Shown(rule flowspec.Rule) flowspec.Rule {
	rule.Actions = slices.Clone(rule.Actions)
	for i := range rule.Actions {
		rule.Actions[i].ASN = 0
	}
	return mapOps(Plain(rule), func(t flowspec.ComponentType, op flowspec.Op) flowspec.Op {
		if isNumeric(t) {
			op.Flags &^= flowspec.And
		}
		return op
	})
}

// ShowsFrom implements Router. It returns false, because the detailed view, the only one that shows
// actions, omits the neighbour.
func (r *frr) ShowsFrom() bool { return false }

// parseFRR parses the output of "show bgp ipv4 flowspec detail".
func parseFRR(f flowspec.Family, text string) ([]Seen, error) {
	return fullyParsedPaths("frr", parseFRREntries(f, text), nil)
}

// parseFRREntries is like parseFRR, but also returns the entries that it cannot fully parse.
func parseFRREntries(f flowspec.Family, text string) []Entry {
	var out []Entry
	// FRR prints several communities on one line.
	communities := strings.NewReplacer(" FS:", "\nFS:", " NH:", "\nNH:", " UNK:", "\nUNK:")
	entries := strings.Split(text, "BGP flowspec entry:")
	for _, entry := range entries[1:] {
		var comps []flowspec.Component
		var actions []flowspec.Action
		var errs error
		var raw []string
		lines := strings.Split(entry, "\n")
		for _, line := range lines[1:] { // The first line holds flags.
			if !strings.HasPrefix(line, "\t") {
				break // This is the count at the end of the output.
			}
			line = strings.TrimSpace(line)
			if strings.HasPrefix(line, "received for ") || line == "not installed in PBR" {
				continue
			}
			raw = append(raw, line)
			for part := range strings.SplitSeq(communities.Replace(line), "\n") {
				if a, ok, err := parseFRRAction(part); ok {
					actions, errs = append(actions, a), errors.Join(errs, err)
					continue
				}
				c, err := parseFRRComponent(part)
				if err != nil {
					errs = errors.Join(errs, fmt.Errorf("cannot parse %q from frr: %w", part, err))
					continue
				}
				comps = append(comps, c)
			}
		}
		out = append(out, newEntry(strings.Join(raw, "; "), f, comps, actions, netip.Addr{}, errs))
	}
	return out
}

// parseFRRAction parses a line such as "FS:rate 1250000.000000". The boolean result is false if the
// line is not a known action.
func parseFRRAction(line string) (a flowspec.Action, ok bool, err error) {
	if rate, ok := strings.CutPrefix(line, "FS:rate "); ok {
		v, err := strconv.ParseFloat(rate, 32)
		return flowspec.RateLimit(flowspec.BytesPerSecond(v)), true, err
	}
	if target, ok := strings.CutPrefix(line, "FS:redirect VRF RT:"); ok {
		t, err := parseRouteTarget(target)
		return flowspec.Redirect(t), true, err
	}
	if dscp, ok := strings.CutPrefix(line, "FS:marking "); ok {
		v, err := strconv.ParseUint(dscp, 10, 8)
		return flowspec.Mark(uint8(v)), true, err
	}
	if hop, ok := strings.CutPrefix(line, "NH:"); ok {
		// This is an IPv4-address-specific community, whose local administrator field holds the
		// copy bit.
		t, err := parseRouteTarget(hop)
		return flowspec.RedirectIP(t.Address, t.Local&1 != 0), true, err
	}
	if line == "FS:action eval stops" { // Neither the terminal bit nor the sample bit is set.
		return flowspec.Action{Type: flowspec.TrafficAction}, true, nil
	}
	return flowspec.Action{}, false, nil
}

// parseFRRComponent parses a match component such as "IP Protocol = 6 , = 17".
func parseFRRComponent(line string) (flowspec.Component, error) {
	for _, w := range []struct {
		word string
		t    flowspec.ComponentType
	}{
		{"Destination Address ", flowspec.DestinationPrefix},
		{"Source Address ", flowspec.SourcePrefix},
		{"IP Protocol ", flowspec.IPProtocol},
		{"Port ", flowspec.Port},
		{"Destination Port ", flowspec.DestinationPort},
		{"Source Port ", flowspec.SourcePort},
		{"ICMP Type ", flowspec.ICMPType},
		{"ICMP Code ", flowspec.ICMPCode},
		{"TCP Flags ", flowspec.TCPFlags},
		{"Packet Length ", flowspec.PacketLength},
		{"DSCP field ", flowspec.DSCP},
		{"Packet Fragment ", flowspec.Fragment},
		{"Packet Flow Label ", flowspec.FlowLabel},
	} {
		rest, ok := strings.CutPrefix(line, w.word)
		if !ok {
			continue
		}
		if w.t == flowspec.DestinationPrefix || w.t == flowspec.SourcePrefix {
			return parsePrefix(w.t, strings.TrimSuffix(rest, "/off 0"))
		}
		ops, err := parseFRROps(w.t, rest)
		return flowspec.Component{Type: w.t, Ops: ops}, err
	}
	return flowspec.Component{}, errors.New("unknown condition")
}

// parseFRROps parses numeric conditions such as "= 80 , >= 8000", or bitmask conditions such as "=
// 2,&∋ ! 16".
func parseFRROps(t flowspec.ComponentType, text string) ([]flowspec.Op, error) {
	var ops []flowspec.Op
	for i, part := range strings.Split(text, ",") {
		part = strings.TrimSpace(part)
		var op flowspec.Op
		if !isNumeric(t) {
			join := ""
			if i > 0 && part != "" {
				join, part = part[:1], part[1:]
			}
			if join == "&" {
				op.Flags |= flowspec.And
			}
		}
		sign, value := "", part
		if before, after, ok := strings.CutLast(part, " "); ok {
			sign, value = before, after
		}
		v, err := strconv.ParseUint(value, 10, 32)
		if err != nil {
			return nil, err
		}
		op.Value = v
		flags, err := parseComparison(sign)
		if !isNumeric(t) {
			flags, err = parseFRRMaskSign(sign)
		}
		if err != nil {
			return nil, err
		}
		op.Flags |= flags
		ops = append(ops, op)
	}
	return ops, nil
}

// parseFRRMaskSign parses the operator before a bitmask: "=" matches all bits, "∋" matches any of
// them, and "!" negates the match.
func parseFRRMaskSign(sign string) (flowspec.OpFlags, error) {
	switch sign {
	case "=":
		return flowspec.All, nil
	case "= !":
		return flowspec.All | flowspec.Not, nil
	case "∋":
		return 0, nil
	case "∋ !":
		return flowspec.Not, nil
	default:
		return 0, fmt.Errorf("unknown operator %q", sign)
	}
}
