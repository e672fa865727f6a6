package enforcer_test

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/enforcer"
	"github.com/tidegate/tidegate/internal/router/enforcer/enforcertest"
	"github.com/tidegate/tidegate/internal/testing/flowspectest"
)

// interpreter evaluates a TableSpec for one packet in Go, as the kernel would.
type interpreter struct {
	t       *testing.T
	chains  map[string][]enforcer.NftRule
	packet  []byte
	mark    uint32
	dscp    int // DSCP that a rule has set, or -1 if unchanged
	counts  map[string]int
	logs    int
	depth   int
	verdict enforcer.Verb // Drop or Accept once evaluation has ended
}

func interpret(t *testing.T, plan *enforcer.TableSpec, packet []byte) *interpreter {
	m := &interpreter{t: t, chains: map[string][]enforcer.NftRule{}, packet: packet, dscp: -1, counts: map[string]int{}, verdict: enforcer.Count}
	for _, c := range plan.Chains {
		m.chains[c.Name] = c.Lines
	}
	m.runChain(enforcer.BaseChain)
	return m
}

// runChain evaluates the named chain and the chains that it jumps to. It reports whether evaluation
// returns to the caller.
func (m *interpreter) runChain(name string) bool {
	lines, ok := m.chains[name]
	if !ok {
		m.t.Fatalf("the table refers to chain %q, which does not exist", name)
	}
	if m.depth++; m.depth > 15 {
		m.t.Fatalf("chain %q is nested more than 15 levels deep, which is too deep for the kernel", name)
	}
	defer func() { m.depth-- }()
	for i := range lines {
		l := &lines[i]
		if slices.ContainsFunc(l.Tests, func(t enforcer.Condition) bool { return !m.matches(&t) }) {
			continue
		}
		for _, w := range l.Map {
			if d := m.destination(); d.Compare(w.First) >= 0 && d.Compare(w.Last) <= 0 {
				if back := m.runChain(w.Chain); !l.Back || !back {
					return false
				}
				break
			}
		}
		if l.By != nil {
			for _, c := range l.Cases {
				by := *l.By
				by.In = []flowspec.Range{c.Values}
				if m.matches(&by) {
					if !m.runChain(c.Chain) {
						return false
					}
					break
				}
			}
		}
		for _, s := range l.Steps {
			switch s.Do {
			case enforcer.Count:
				m.counts[s.Name]++
			case enforcer.OverLimit: // no packet in these tests exceeds a limit
				goto next
			case enforcer.Log:
				m.logs++
			case enforcer.SetDSCP, enforcer.SetDSCP6:
				if (s.Do == enforcer.SetDSCP) != (m.packet[0]>>4 == 4) {
					m.t.Fatalf("verb %v sets the DSCP of an IPv%d packet, want the verb of the packet's family", s.Do, m.packet[0]>>4)
				}
				m.dscp = int(s.Value)
			case enforcer.SetMark:
				m.mark |= s.Value
			case enforcer.ClearMark:
				m.mark &^= s.Value
			case enforcer.Drop, enforcer.Accept:
				m.verdict = s.Do
				return false
			case enforcer.GoTo:
				return m.runChain(s.Name)
			case enforcer.ReturnToBase:
				return true
			}
		}
	next:
	}
	return true
}

func (m *interpreter) destination() netip.Addr {
	if m.packet[0]>>4 == 4 {
		return netip.AddrFrom4([4]byte(m.packet[16:20]))
	}
	return netip.AddrFrom16([16]byte(m.packet[24:40]))
}

// headers returns the packet's protocol, transport header and IPv6 fragment header. A header that
// is absent is nil.
func (m *interpreter) headers() (protocol byte, transport, fragment []byte) {
	if m.packet[0]>>4 == 4 {
		if binary.BigEndian.Uint16(m.packet[6:])&0x1fff == 0 {
			transport = m.packet[20:]
		}
		return m.packet[9], transport, nil
	}
	if m.packet[6] != 44 {
		return m.packet[6], m.packet[40:], nil
	}
	if fragment = m.packet[40:48]; binary.BigEndian.Uint16(fragment[2:])&0xfff8 == 0 {
		transport = m.packet[48:]
	}
	return fragment[0], transport, fragment
}

func (m *interpreter) matches(t *enforcer.Condition) bool {
	protocol, transport, fragment := m.headers()
	if transport == nil && t.Field == enforcer.Transport {
		transport = m.packet[20:] // the kernel treats the payload as a transport header
	}
	var from []byte
	switch t.Field {
	case enforcer.Network:
		from = m.packet
	case enforcer.Transport:
		from = transport
	case enforcer.Protocol:
		from = []byte{protocol}
	case enforcer.IPVersion:
		from = []byte{m.packet[0] >> 4}
	case enforcer.FragmentHeader:
		from = fragment
	case enforcer.NoFragment:
		return fragment == nil
	case enforcer.FirstFragment:
		return transport != nil
	case enforcer.PacketMark:
		from = binary.BigEndian.AppendUint32(nil, m.mark)
	}
	if len(from) < int(t.Offset)+int(t.Length) {
		return false
	}
	v := bytes.Clone(from[t.Offset:][:t.Length])
	for i := range t.Mask {
		v[i] &= t.Mask[i]
	}
	if t.Equal != nil {
		return bytes.Equal(v, t.Equal) != t.Not
	}
	n := binary.BigEndian.Uint64(append(make([]byte, 8-len(v)), v...))
	return slices.ContainsFunc(t.In, func(r flowspec.Range) bool { return r.Lo <= n && n <= r.Hi }) != t.Not
}

// TestPropertyCompileMatchesEvaluate checks that a compiled table treats packets as
// RuleSet.Evaluate does, for random rules and packets that are generated to match them.
// TestKernelTableMatchesEvaluate checks the same in the kernel.
func TestPropertyCompileMatchesEvaluate(t *testing.T) {
	r := flowspectest.New(1)
	seen := map[string]int{}
	for range 1500 {
		set := enforcertest.RandomRules(r, 1+r.IntN(12))
		plan := enforcer.Compile(set, nil)
		for range 60 {
			p := enforcertest.RandomPacket(r, set)
			checkAgainstEvaluate(t, set, &plan, &p, seen)
		}
	}
	for _, what := range []string{"discarded", "marked", "sampled", "two rules", "accepted by a rule"} {
		if seen[what] < 1000 {
			t.Errorf("outcome %q occurred for %d packets, want at least 1000 for sufficient coverage", what, seen[what])
		}
	}
	t.Log(seen)
}

// TestPropertyValueLookupsMatchEvaluate is like TestPropertyCompileMatchesEvaluate, but with many
// rules for one host, which are compiled to lookups by value.
func TestPropertyValueLookupsMatchEvaluate(t *testing.T) {
	r := flowspectest.New(1)
	seen, lookedUp := map[string]int{}, 0
	for range 1000 {
		set := enforcertest.RulesForOneHost(r, 1+r.IntN(60))
		plan := enforcer.Compile(set, nil)
		for _, c := range plan.Chains {
			for i := range c.Lines {
				lookedUp += len(c.Lines[i].Cases)
			}
		}
		for range 100 {
			p := enforcertest.RandomPacket(r, set)
			checkAgainstEvaluate(t, set, &plan, &p, seen)
		}
	}
	if lookedUp < 5000 || seen["two rules"] < 1000 || seen["discarded"] < 1000 {
		t.Errorf("got %d lookup cases and outcomes %v, want at least 5000 cases and 1000 each of two rules and discarded", lookedUp, seen)
	}
	t.Log(lookedUp, seen)
}

// checkAgainstEvaluate checks that the compiled table gives packet p the verdict, DSCP, sampling
// and rule counts that the rule set specifies. It counts the outcomes in the map seen.
func checkAgainstEvaluate(t *testing.T, set flowspec.RuleSet, plan *enforcer.TableSpec, p *flowspec.Packet, seen map[string]int) {
	t.Helper()
	want := enforcertest.ExpectedOutcome(set, p)
	got := interpret(t, plan, enforcertest.EncodePacket(p, 0))
	discarded := got.verdict == enforcer.Drop
	logs := 0
	if want.Sampled {
		logs = 1
	}
	if discarded != want.Discarded || !discarded && got.dscp != want.DSCP || got.logs != logs || got.mark != 0 && !discarded {
		t.Fatalf("packet %+v: discarded %t, DSCP %d, sampled %d, mark %x, want %+v\nrules:\n%s", *p, discarded, got.dscp, got.logs, got.mark, want, enforcertest.FormatRules(set))
	}
	for i, planned := range plan.Rules {
		n := 0
		if slices.Contains(want.Rules, i) {
			n = 1
		}
		if got.counts[planned.Matched] != n {
			t.Fatalf("packet %+v: rule %d counted %d, want %d\nrules:\n%s", *p, i, got.counts[planned.Matched], n, enforcertest.FormatRules(set))
		}
	}
	for what, is := range map[string]bool{
		"discarded": discarded, "marked": got.dscp >= 0, "sampled": logs > 0, "two rules": len(want.Rules) > 1,
		"accepted by a rule": !discarded && len(want.Rules) > 0,
	} {
		if is {
			seen[what]++
		}
	}
}
