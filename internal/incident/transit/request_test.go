package transit_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// analysisOf returns an analysis with a baseline, whose filters have no measurable cost.
func analysisOf(t *testing.T, rules ...string) *transit.Analysis {
	t.Helper()
	a := &transit.Analysis{HasBaseline: true, Usual: 4e9}
	for _, text := range rules {
		rule, err := flowspec.ParseRule(text)
		if err != nil {
			t.Fatal(err)
		}
		f, _ := transit.FilterOf(rule)
		a.Filters = append(a.Filters, f)
	}
	return a
}

// TestRequestExplainsWhatItUses checks the explanation of the syntax, and the cost of filters that no
// sample of the usual traffic matches.
func TestRequestExplainsWhatItUses(t *testing.T) {
	const fragmentCost = "The samples cannot show that cost"
	explanations := []string{"sport is", "BFD (3784", "fragment offset 0", "len is", "In tcp-flags", "In frag", "apply it once", fragmentCost}
	for rule, wanted := range map[string]string{
		"dst 192.0.2.0/24 proto 47 => discard":                             "",
		"dst 192.0.2.0/24 proto udp dport 0-3783|3786-65535 => rate 1Gbps": "sport is, BFD (3784, fragment offset 0, apply it once",
		"dst 192.0.2.0/24 proto tcp tcp-flags syn len 40 => discard":       "In tcp-flags, fragment offset 0, len is",
		"dst 192.0.2.0/24 proto udp frag any:is-fragment => discard":       "In frag, " + fragmentCost,
	} {
		text := analysisOf(t, rule).RequestText()
		for _, phrase := range explanations {
			if want := strings.Contains(wanted, phrase); strings.Contains(text, phrase) != want {
				t.Errorf("%s: want %q in the request: %t; got:\n%s", rule, phrase, want, text)
			}
		}
		if strings.Contains(text, "none") || !strings.Contains(text, "too little of our usual 4Gbps to measure") {
			t.Errorf("%s: want a cost that is too small to measure, got:\n%s", rule, text)
		}
	}
}

// TestEveryFormatNamesTheRequester also checks that the edge router's AS takes precedence over that of
// the nodes and of a provider's router, and that a configuration has the rate that the text shows.
func TestEveryFormatNamesTheRequester(t *testing.T) {
	u := &inventory.Upstream{
		Name: "a", CircuitID: "IC-4711", ReplyTo: "+49 30 1234", Routers: []inventory.UpstreamRouter{{Router: "edge", Neighbour: "198.51.100.1"}},
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1}, []policy.Change{
		&policy.PutDocument{Document: &inventory.Router{Name: "edge", ASN: 64500, Address: netip.MustParseAddr("192.0.2.1")}},
		&policy.PutDocument{Document: &inventory.Router{Name: "other", ASN: 64501, Address: netip.MustParseAddr("192.0.2.2")}},
	})
	if err != nil {
		t.Fatal(err)
	}
	a := analysisOf(t, "dst 192.0.2.0/24 proto udp sport 443 => rate 648.7654Mbps")
	a.Requester = transit.RequesterOf(s, u, transit.Requester{ASN: 65001, Contact: "noc@example.net"})
	configuration, err := a.Configuration(acl.Junos)
	if err != nil {
		t.Fatal(err)
	}
	for text, rate := range map[string]string{a.RequestText(): "rate 649Mbps", configuration: "bandwidth-limit 649000k"} {
		for _, want := range []string{"AS64500", "IC-4711", "198.51.100.1", "+49 30 1234", rate} {
			if !strings.Contains(text, want) {
				t.Errorf("want %q in:\n%s", want, text)
			}
		}
	}
}

// TestRequestBlamesNoCircuitWithoutEvidence checks that a request admits it if its floods may be those
// of another circuit.
func TestRequestBlamesNoCircuitWithoutEvidence(t *testing.T) {
	a := analysisOf(t, "dst 192.0.2.0/24 proto 47 => discard")
	a.Requester.HasOtherCircuits = true
	for _, a.Attributed = range []bool{false, true} {
		if text := a.RequestText(); strings.Contains(text, "other paths") == a.Attributed {
			t.Errorf("samples of this circuit only: %t; want other paths to be mentioned otherwise, got:\n%s", a.Attributed, text)
		}
	}
}

// TestRequestNamesTheVectorsOfEarlierPulses checks that a request names each vector that it filters,
// although only the last one is running.
func TestRequestNamesTheVectorsOfEarlierPulses(t *testing.T) {
	w := new(network).start(t)
	var a *transit.Analysis
	for _, port := range []int{123, 1900, 389} {
		a = w.analyze(stream{reflection(port, 468, 468), w.server(0), 30e9})
	}
	for _, want := range []string{"NTP", "SSDP", "CLDAP"} {
		if text := a.RequestText(); !strings.Contains(text, want) {
			t.Errorf("want %s in:\n%s", want, text)
		}
	}
}
