package flowspec

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// allIPv4Actions returns IPv4 actions of every type, including special cases such as a rate of
// zero.
func allIPv4Actions() []Action {
	return []Action{
		Discard(), RateLimit(125_000), RatePackets(0), RatePackets(5000),
		Sample(), Continue(), SampleAndContinue(),
		{Type: TrafficAction},
		Redirect(RouteTargetAS(65001, 666)), Mark(8),
		RedirectIP(netip.MustParseAddr("192.0.2.1"), false), RedirectIP(netip.MustParseAddr("192.0.2.1"), true),
	}
}

// TestNewRuleRejectsInterferingActions checks, for each pair of actions, whether NewRule accepts
// both in one rule or returns ErrInterfering (RFC 8955 section 7.7).
func TestNewRuleRejectsInterferingActions(t *testing.T) {
	// The matrix has a row and a column for each action of allIPv4Actions. An x marks a pair that
	// interferes.
	const want = `
discard                     xxxx.xx.xxxx
rate 1Mbps                  xxxx........
rate 0pps                   xxxx.xx.xxxx
rate 5kpps                  xxxx........
sample                      ....xxxx....
continue                    x.x.xxxx....
sample continue             x.x.xxxx....
stop                        ....xxxx....
redirect 65001:666          x.x.....x.xx
mark 8                      x.x......x..
redirect-ip 192.0.2.1       x.x.....x.xx
redirect-ip 192.0.2.1 copy  x.x.....x.xx
`
	m := must(t, IPv4, Proto(17))
	var got strings.Builder
	got.WriteByte('\n')
	for _, a := range allIPv4Actions() {
		got.WriteString(a.String() + strings.Repeat(" ", 28-len(a.String())))
		for _, b := range allIPv4Actions() {
			rule, err := NewRule(m, a, b)
			switch {
			case err == nil:
				got.WriteByte('.')
				if len(rule.Actions) != 2 {
					t.Errorf("NewRule(%q, %q).Actions = %v, want 2 actions", a, b, rule.Actions)
				}
			case errors.Is(err, ErrInterfering) && errors.Is(err, ErrAction):
				got.WriteByte('x')
				if rule.Actions != nil {
					t.Errorf("NewRule(%q, %q) = %v with an error, want no actions", a, b, rule)
				}
			default:
				t.Errorf("NewRule(%q, %q) = %v, want nil or ErrInterfering", a, b, err)
			}
		}
		got.WriteByte('\n')
	}
	if diff := cmp.Diff(want, got.String()); diff != "" {
		t.Errorf("matrix of interfering actions (-want +got):\n%s", diff)
	}
}

// TestNewRuleSortsAndValidatesActions checks that NewRule sorts a copy of the actions by type and
// rejects an empty match, and that Validate rejects unsorted actions.
func TestNewRuleSortsAndValidatesActions(t *testing.T) {
	m := must(t, IPv4, Proto(17))
	given := []Action{Mark(8), RateLimit(125_000)}
	r, err := NewRule(m, given...)
	if err != nil {
		t.Fatal(err)
	}
	want := []Action{RateLimit(125_000), Mark(8)}
	if diff := cmp.Diff(want, r.Actions, cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Errorf("actions of the new rule (-want +got):\n%s", diff)
	}
	if given[0] != Mark(8) {
		t.Errorf("NewRule changed the caller's slice: first action = %v, want %v", given[0], Mark(8))
	}
	slices.Reverse(r.Actions)
	if err := r.Validate(); !errors.Is(err, ErrAction) || !strings.Contains(err.Error(), "sort actions by type, as NewRule does") {
		t.Errorf("Validate with unsorted actions = %v, want ErrAction with the advice to sort them", err)
	}
	if _, err := NewRule(Match{Family: IPv4}, Discard()); !errors.Is(err, ErrEmpty) {
		t.Errorf("NewRule with an empty match = %v, want %v", err, ErrEmpty)
	}
}

// TestNewRuleChecksRedirectFamily checks that NewRule rejects a redirect whose address or route
// target is not valid for the rule's address family.
func TestNewRuleChecksRedirectFamily(t *testing.T) {
	four, six := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")
	for _, tt := range []struct {
		name    string
		family  Family
		action  Action
		wantErr string // empty if the action is accepted
	}{
		{"IPv4 to IPv4", IPv4, RedirectIP(four, false), ""},
		{"IPv4 to IPv6", IPv4, RedirectIP(six, false), "IPv4 packets redirected to 2001:db8::1, which is of the other family"},
		{"IPv6 to IPv6", IPv6, RedirectIP(six, false), ""},
		{"copy of IPv6 to IPv4", IPv6, RedirectIP(four, true), "IPv6 packets redirected to 192.0.2.1, which is of the other family"},
		{"IPv4, route target of IPv4", IPv4, Redirect(RouteTargetAddress(four, 1)), ""},
		{"IPv4, route target of IPv6", IPv4, Redirect(RouteTargetAddress(six, 1)), "IPv4 packets redirected by an IPv6 route target"},
		{"IPv6, route target of IPv4", IPv6, Redirect(RouteTargetAddress(four, 1)), ""},
		{"IPv6, route target of IPv6", IPv6, Redirect(RouteTargetAddress(six, 1)), ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := NewRule(must(t, tt.family, Proto(17)), tt.action)
			if tt.wantErr == "" {
				if err != nil {
					t.Errorf("NewRule = %v, want no error", err)
				}
				return
			}
			if !errors.Is(err, ErrInterfering) || !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("NewRule = %v, want ErrInterfering containing %q", err, tt.wantErr)
			}
		})
	}
}

// TestActionValidateErrorMessages checks that each error names the invalid field or value, and the
// fix if there is one.
func TestActionValidateErrorMessages(t *testing.T) {
	for _, tt := range []struct {
		action Action
		want   string
	}{
		{Action{}, "cannot use action of type 0: unknown type"},
		{Mark(64), "cannot use traffic-marking: field DSCP: 64 is above 63"},
		{Action{Type: TrafficMarking, Rate: 5}, "cannot use traffic-marking: field Rate belongs to another action type; leave Rate zero"},
		{Action{Type: TrafficRateBytes, Continue: true}, "cannot use traffic-rate-bytes: field Continue belongs to another action type; leave Continue zero"},
		{RedirectIP(netip.Addr{}, true), "cannot use redirect-to-ip: field Address: no address is set; set the address that packets are forwarded to"},
		{RedirectIP(netip.MustParseAddr("::ffff:192.0.2.1"), true), `cannot use redirect-to-ip: field Address: "::ffff:192.0.2.1" is an IPv4-mapped IPv6 address; write 192.0.2.1`},
		{RedirectIP(netip.MustParseAddr("224.0.0.1"), true), `cannot use redirect-to-ip: field Address: "224.0.0.1" is not a unicast address that packets can be forwarded to; write a global address`},
		{Redirect(RouteTarget{Form: 9}), "cannot use route target: field Form: unknown form 9"},
		{Redirect(RouteTarget{Form: RTFormAS2, ASN: 65536}), "cannot use route target: field ASN: 65536 does not fit in two octets; use RTFormAS4 for a four-octet AS number"},
		{Redirect(RouteTargetAS(65536, 65536)), "cannot use route target: field Local: 65536 is above 65535, the maximum for this form"},
		{RatePackets(0.5), "0.5 packets/s is below 1 packet/s, which a router may round to 0 and so discard everything"},
	} {
		t.Run(tt.want, func(t *testing.T) {
			err := tt.action.Validate()
			if err == nil || err.Error() != tt.want {
				t.Errorf("Validate() = %v, want %q", err, tt.want)
			}
			_ = tt.action.String() // must not panic
		})
	}
}

// TestDiscardsIsTrueOnlyForZeroRates checks that, of all action types, only a byte or packet rate
// of 0 counts as a discard.
func TestDiscardsIsTrueOnlyForZeroRates(t *testing.T) {
	var got []string
	for _, a := range allIPv4Actions() {
		if a.Discards() {
			got = append(got, a.String())
		}
	}
	if diff := cmp.Diff([]string{"discard", "rate 0pps"}, got); diff != "" {
		t.Errorf("actions for which Discards is true (-want +got):\n%s", diff)
	}
}

// TestParseRouteTarget checks that ParseRouteTarget accepts the route target syntax of rules, and
// rejects any other text.
func TestParseRouteTarget(t *testing.T) {
	for _, text := range []string{"65001:666", "65001L:666", "4200000000:666", "192.0.2.1:666", "[2001:db8::1]:666", "0:4294967295"} {
		got, err := ParseRouteTarget(text)
		if err != nil || got.String() != text {
			t.Errorf("ParseRouteTarget(%q) = %s, %v; want %s, nil", text, got, err, text)
		}
	}
	for text, want := range map[string]string{
		"":                        `cannot parse route target "": not a route target`,
		"65001":                   `cannot parse route target "65001": not a route target`,
		"65001:":                  `cannot parse route target "65001:": not a 32-bit number`,
		"2001:db8::1:666":         `cannot parse route target "2001:db8::1:666": not an AS number`,
		"65001:1, mark 2":         `cannot parse route target "65001:1, mark 2": not part of a route target`,
		"70000:70000":             `cannot parse route target "70000:70000": 70000 is above 65535`,
		strings.Repeat("x", 1000): `cannot parse route target "` + strings.Repeat("x", 40) + `": not a route target`,
	} {
		if _, err := ParseRouteTarget(text); err == nil || !strings.HasPrefix(err.Error(), want) || !errors.Is(err, ErrValue) {
			t.Errorf("ParseRouteTarget(%.50q) = %v, want ErrValue beginning with %s", text, err, want)
		}
	}
}
