package integration_test

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/routers"
)

// unsafeRule is an NLRI encoding outside the safe subset. tidegate never sends it, and the tests
// record how routers would react.
type unsafeRule struct {
	what   string
	family flowspec.Family
	// octets holds the components in hexadecimal. DST is a placeholder for a unique destination,
	// and the prefix LONG forces a two-octet length field.
	octets string
	// text is the match that the octets encode. It is empty if RFC 8955 or RFC 8956 does not allow
	// them.
	text string
	// checked is true if package flowspec can produce this encoding, so that only CheckSafe
	// prevents it from being sent.
	checked bool
}

// unsafeRules returns three groups of encodings: those that CheckSafe rejects, those that the codec
// cannot produce at all, and alternatives to the encodings that the codec chooses.
func unsafeRules() []unsafeRule {
	return []unsafeRule{
		{"six values in a component", 1, "DST 05 11 0001 11 0002 11 0003 11 0004 11 0005 91 0006", "dport 1|2|3|4|5|6", true},
		{"six pairs that are three ranges", 1, "DST 05 13 0001 55 0002 13 0004 55 0005 13 0007 d5 0008", "dport 1-2|4-5|7-8", true},
		{"operator !=", 1, "DST 05 96 0050", "dport !=80", true},
		{"operator false", 1, "DST 05 90 0050", "dport false:80", true},
		{"operator true", 1, "DST 05 97 0050", "dport true:80", true},
		{"IPv6 source with an offset", 2, "DST 02 68 40 123456789a", "src ::1234:5678:9a00:0/64-104", true},
		{"longer than 239 octets", 2, "DST 0d" + strings.Repeat(" 21 00000005", 47) + " a1 00000005", "label " + strings.Repeat("5|", 47) + "5", true},

		{"empty rule", 1, "", "", false},
		{"AND on the first value", 1, "DST 05 d1 0050", "dport 80", false},
		{"reserved bit of a numeric operator", 1, "DST 05 99 0050", "dport 80", false},
		{"reserved bits of a bitmask operator", 1, "DST 0c 8c 02", "frag any:is-fragment", false},
		{"types descending", 1, "DST 05 91 0050 03 81 06", "", false},
		{"a type twice", 1, "DST 03 81 06 03 81 11", "", false},
		{"unknown type 14", 1, "DST 0e 81 06", "", false},
		{"flow label in IPv4", 1, "DST 0d a1 00000005", "", false},
		{"don't-fragment in IPv6", 2, "DST 0c 80 01", "", false},
		{"prefix longer than its family", 1, "DST 02 21 c000020000", "", false},
		{"no end of list", 1, "DST 03 01 06", "", false},
		{"component cut off", 1, "DST 05 91 00", "", false},
		{"flag bits above the twelfth", 1, "DST 09 91 f002", "tcp-flags syn", false},

		{"protocol in two octets", 1, "DST 03 91 0006", "proto tcp", false},
		{"port in one octet", 1, "DST 05 81 50", "dport 80", false},
		{"port in four octets", 1, "DST 05 a1 00000050", "dport 80", false},
		{"packet length in one octet", 1, "DST 0a 81 40", "len 64", false},
		{"TCP flags in one octet", 1, "DST 09 81 02", "tcp-flags syn", false},
		{"DSCP in two octets", 1, "DST 0b 91 002e", "", false},
		{"fragment in two octets", 1, "DST 0c 91 0002", "", false},
		{"flow label in two octets", 2, "DST 0d 91 0005", "label 5", false},
		{"bits after the end of a prefix", 1, "DST 02 17 c00003", "src 192.0.2.0/23", false},
		{"length of two octets for a short rule", 1, "LONG DST 05 91 0050", "dport 80", false},
	}
}

// unsafeRouters returns the routers whose parsers were used to determine the safe subset.
func unsafeRouters() []string { return []string{"frr", "bird"} }

// measureUnsafe sends each unsafe rule to FRR and BIRD over a separate session, using a speaker
// that validates nothing. It returns the results by router.
func measureUnsafe(t *testing.T) map[string][]result {
	t.Helper()
	out := map[string][]result{}
	for i, name := range unsafeRouters() {
		var l *routers.Lab
		var r routers.Router
		for n, u := range unsafeRules() {
			if l == nil { // for the first rule, and after the previous rule crashed the daemon
				l, r = unsafeLab(t, i)
			}
			res := sendUnsafe(t, l, r, n, u)
			out[name] = append(out[name], res)
			if res.detail == daemonEnded {
				l = nil
			}
		}
	}
	return out
}

const daemonEnded = "the daemon ends"

// unsafeLab starts a lab with one router: FRR if the argument which is 0, and BIRD if it is 1.
func unsafeLab(t *testing.T, which int) (*routers.Lab, routers.Router) {
	t.Helper()
	var neighbours []netip.Addr
	for n := range unsafeRules() {
		neighbours = append(neighbours, neighbour(n))
	}
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{Neighbours: neighbours, ASN: nodeASN}) })
	start := []func(context.Context, netip.Addr, flowspec.ASN) (routers.Router, error){l.StartFRR, l.StartBIRD}[which]
	r, err := start(t.Context(), netip.MustParseAddr("127.0.0.11"), 65010)
	if err != nil {
		t.Fatal(err)
	}
	return l, r
}

// rule returns the rule that a router should show for row n. It returns false if no RFC allows the
// octets.
func (u unsafeRule) rule(t *testing.T, n int) (flowspec.Rule, bool) {
	t.Helper()
	if u.text == "" {
		return flowspec.Rule{}, false
	}
	r, err := flowspec.ParseRule("dst " + unsafeDestination(u.family, n).String() + " " + u.text + " => discard")
	if err != nil {
		t.Fatalf("%s: cannot parse the rule: %v", u.what, err)
	}
	return r, true
}

func unsafeDestination(f flowspec.Family, n int) netip.Prefix {
	if f == flowspec.IPv4 {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(n)}), 32)
	}
	return netip.PrefixFrom(netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 15: byte(n)}), 128)
}

// nlri returns the octets of row n, preceded by their length field.
func (u unsafeRule) nlri(t *testing.T, n int) []byte {
	t.Helper()
	dst := "0120"
	if u.family == flowspec.IPv6 {
		dst = "018000"
	}
	dst += hex.EncodeToString(unsafeDestination(u.family, n).Addr().AsSlice())
	text, long := strings.CutPrefix(u.octets, "LONG ")
	body, err := hex.DecodeString(strings.ReplaceAll(strings.ReplaceAll(text, "DST", dst), " ", ""))
	if err != nil {
		t.Fatalf("%s: invalid hexadecimal encoding: %v", u.what, err)
	}
	if long || len(body) >= 240 {
		return append([]byte{0xf0 | byte(len(body)>>8), byte(len(body))}, body...)
	}
	return append([]byte{byte(len(body))}, body...)
}

// update returns the body of an UPDATE that announces the octets with a traffic-rate-bytes of 0.
func (u unsafeRule) update(t *testing.T, n int) []byte {
	t.Helper()
	attribute := func(to []byte, flags, kind byte, value []byte) []byte {
		to = append(to, flags|0x10, kind)
		return append(append(to, byte(len(value)>>8), byte(len(value))), value...)
	}
	attrs := attribute(nil, 0x40, 1, []byte{0})
	attrs = attribute(attrs, 0x40, 2, []byte{2, 1, 0, 0, nodeASN >> 8, nodeASN & 0xff})
	attrs = attribute(attrs, 0xc0, 16, []byte{0x80, 6, 0, 0, 0, 0, 0, 0})
	attrs = attribute(attrs, 0x80, 14, append([]byte{0, byte(u.family), flowspec.SAFI, 0, 0}, u.nlri(t, n)...))
	return append([]byte{0, 0, byte(len(attrs) >> 8), byte(len(attrs))}, attrs...)
}

// sendUnsafe opens a session, announces u followed by an ordinary sentinel rule, and returns how
// the router handled u.
func sendUnsafe(t *testing.T, l *routers.Lab, r routers.Router, n int, u unsafeRule) result {
	t.Helper()
	from := neighbour(n)
	w, err := receiver.NewRouter(receiver.Config{ASN: nodeASN, RouterID: from, Addr: netip.AddrPortFrom(from, 0)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("cannot run the speaker: %v", err)
		}
	}()
	err = l.Namespace().Do(func() error { return w.Dial(ctx, netip.AddrPortFrom(r.Address(), routers.Port)) })
	if err != nil {
		t.Fatal(err)
	}
	session, err := w.WaitSession(ctx, r.Address())
	if err != nil {
		t.Fatalf("%s: no session for %q: %v", r.Name(), u.what, err)
	}
	if err := w.Send(session.ID, u.update(t, n)); err != nil {
		t.Fatal(err)
	}
	mark := parseRules(t, []string{fmt.Sprintf("dst 198.51.100.%d/32 => discard", n)})[0]
	if err := w.Announce(receiver.Route{Rule: mark}); err != nil {
		t.Fatal(err)
	}
	lister, _ := r.(routers.Lister)
	var entries []routers.Entry
	var end string
	eventually(t, r.Name()+" has processed "+u.what, func(ctx context.Context) error {
		if end = w.Sessions()[0].Why; end != "" {
			return nil
		}
		if entries, err = lister.Entries(ctx); err != nil {
			return err
		}
		if !slices.ContainsFunc(entries, func(e routers.Entry) bool { return e.Err == nil && e.Rule.Equal(routers.Plain(mark)) }) {
			return fmt.Errorf("the sentinel %s is missing", mark)
		}
		return nil
	})
	if end != "" {
		return result{lost, sessionEndReason(ctx, l, r, end)}
	}
	return u.classify(t, lister, n, entries)
}

// sessionEndReason describes how a session ended: with a NOTIFICATION or with the exit of the
// daemon. Otherwise it returns the argument end, the reason that the sending speaker recorded.
func sessionEndReason(ctx context.Context, l *routers.Lab, r routers.Router, end string) string {
	if _, code, ok := strings.Cut(end, "notification "); ok {
		return "NOTIFICATION " + code
	}
	// A crashing daemon closes its connections before it exits, so wait briefly.
	wait, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	gone := routers.Until(wait, pollInterval, func(context.Context) error {
		if l.Check(r.Name()) == nil {
			return fmt.Errorf("the daemon is still running")
		}
		return nil
	})
	if gone == nil {
		return daemonEnded
	}
	return end
}

// classify returns how a router handled row n, given that the session stayed up.
func (u unsafeRule) classify(t *testing.T, r routers.Lister, n int, entries []routers.Entry) result {
	t.Helper()
	at := slices.IndexFunc(entries, func(e routers.Entry) bool {
		dst, ok := e.Rule.Match.Destination()
		return ok && dst == unsafeDestination(u.family, n)
	})
	if at < 0 {
		return result{refused, ""}
	}
	e := entries[at]
	want, valid := u.rule(t, n)
	if valid && e.Err == nil && r.Shown(want).Equal(e.Rule) {
		return result{equal, e.Raw}
	}
	return result{changed, e.Raw}
}

// TestUnsafeRuleEncodingsCannotBeSent checks that tidegate cannot send any encoding in unsafeRules,
// as docs/contributing/interop.md claims. Either the codec produces different octets, or CheckSafe
// rejects the match.
func TestUnsafeRuleEncodingsCannotBeSent(t *testing.T) {
	t.Parallel()
	for n, u := range unsafeRules() {
		rule, valid := u.rule(t, n)
		switch {
		case !u.checked && valid: // a valid encoding that the codec must not choose
			wire, err := flowspec.AppendNLRI(nil, rule.Match)
			if err != nil || string(wire) == string(u.nlri(t, n)) {
				t.Errorf("%s: AppendNLRI = %x, %v; want no error and octets other than %x", u.what, wire, err, u.nlri(t, n))
			}
		case !u.checked:
			// No RFC allows these octets. The codec must reject them or encode them differently.
			if m, _, err := flowspec.DecodeNLRI(u.family, u.nlri(t, n)); err == nil {
				wire, err := flowspec.AppendNLRI(nil, m)
				if err != nil || string(wire) == string(u.nlri(t, n)) {
					t.Errorf("%s: AppendNLRI of the decoded match = %x, %v; want no error and octets other than %x", u.what, wire, err, u.nlri(t, n))
				}
			}
		default:
			wire, err := flowspec.AppendNLRI(nil, rule.Match)
			if err != nil || string(wire) != string(u.nlri(t, n)) {
				t.Errorf("%s: AppendNLRI = %x, %v; want %x", u.what, wire, err, u.nlri(t, n))
			}
			if err := flowspec.CheckSafe(rule.Match); err == nil {
				t.Errorf("%s: CheckSafe(%s) = nil, want an error", u.what, rule.Match)
			}
		}
	}
}
