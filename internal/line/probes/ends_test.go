package probes

import (
	"fmt"
	"net/netip"
	"testing"
	"time"
)

// TestCustomerEndOfLinkIsFoundAtAnyHopCount checks that only the customer's end gets large
// requests, whichever address it has, however far away the link is, and although both ends lose
// requests.
func TestCustomerEndOfLinkIsFoundAtAnyHopCount(t *testing.T) {
	for _, prefix := range []string{uniLink, "192.0.2.4/30", "2001:db8::/126", "2001:db8::a/127"} {
		for _, hops := range []int{0, 1, 2, 9, 30} {
			for variant := range 16 {
				c := customerWithLinks("uni", prefix)
				w := newSimulation(t, c)
				ours := c.Links[0].Ends()[variant%2]
				theirs := c.Links[0].Ends()[1-variant%2]
				// The loss interval varies, so that different rounds of the search are lost.
				*w.hosts[ours] = host{hops: hops, loseEach: 9 + variant/2}
				*w.hosts[theirs] = host{hops: hops + 1, loseEach: 11}
				w.run(30 * time.Second)
				if w.lastSize[ours] != minSize || w.lastSize[theirs] != largeSize {
					t.Errorf("link %s, our end %s at %d hops, variant %d: probe sizes = %d bytes to our end and %d to the customer's, want %d and %d",
						prefix, ours, hops, variant, w.lastSize[ours], w.lastSize[theirs], minSize, largeSize)
				}
			}
		}
	}
}

// TestProbeAddressIsUsedOnlyIfBehindCustomersLine checks that a configured probe address measures
// the line only if it is behind the line. The customer's end is congested after the calibration.
func TestProbeAddressIsUsedOnlyIfBehindCustomersLine(t *testing.T) {
	const ours, theirs = "192.0.2.1", "192.0.2.2"
	// The field silent names an address that never answers. The field want is the expected verdict,
	// and reason says why the line is not measured.
	for _, tc := range []struct {
		name, link, probe, silent string
		noTimeExceeded            bool
		want, reason              string
	}{
		{"the customer's end", "192.0.2.0/30", theirs, "", false, "queue", ""},
		{"the customer's end beside our silent end", "192.0.2.0/30", theirs, ours, false, "queue", ""},
		{"our end beside an answering customer", "192.0.2.0/30", ours, "", false, "queue", ""},
		{"our end beside a silent customer", "192.0.2.0/30", ours, theirs, false, "unknown", reasonOwnEnd},
		{"our end without Time Exceeded messages", "192.0.2.0/30", ours, theirs, true, "unknown", reasonUnverifiedEnd},
		{"a silent address", "192.0.2.0/30", theirs, theirs, false, "unknown", reasonOneEnd},
		{"the customer's address on a larger link", "192.0.2.0/29", theirs, "", false, "queue", ""},
		{"our address on a larger link", "192.0.2.0/29", ours, "", false, "unknown", reasonOwnAddress},
		{"our address on a larger link without Time Exceeded messages", "192.0.2.0/29", ours, "", true, "unknown", ""},
		{"the customer's address on a larger link without Time Exceeded messages", "192.0.2.0/29", theirs, "", true, "queue", ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := customerWithLinks("uni", tc.link)
			c.Probe = tc.probe
			w := newSimulation(t, c)
			w.hosts[netip.MustParseAddr(ours)] = &host{hops: 3}
			w.hosts[netip.MustParseAddr(theirs)] = &host{hops: 4}
			w.noTimeExceeded = tc.noTimeExceeded
			if tc.silent != "" {
				lose(tc.silent, 1)(w)
			}
			w.run(time.Minute)
			if tc.silent != theirs {
				congest(theirs)(w)
			}
			w.run(12*time.Second, "uni")
			if got := w.verdict("uni", 10*time.Second); got != tc.want || w.reason() != tc.reason {
				t.Errorf("verdict = %s, reason = %q; want %s, %q", got, w.reason(), tc.want, tc.reason)
			}
		})
	}
}

// TestSummaryNamesSilentAddressesAndSources checks that the leader and a follower name the silent
// address of each link, and the nodes' source addresses of the same address family.
func TestSummaryNamesSilentAddressesAndSources(t *testing.T) {
	w := newSimulation(t, customerWithLinks("uni", uniLink, "192.0.2.4/31"))
	lose(customerAddr, 1)(w)
	lose("192.0.2.5", 1)(w)
	w.run(20 * time.Second)
	follower := w.newProber(w)
	follower.ApplySnapshot(w.Snapshot())
	follower.AddSources(w.Sources())
	const want = "no reply from 192.0.2.1, 192.0.2.5; permit ICMP echo requests from 198.51.100.1, 198.51.100.2"
	for role, p := range map[string]*Prober{"leader": w.Prober, "follower": follower} {
		p.AddSources([]string{"198.51.100.2", "2001:db8::2", "not an address"})
		if _, got := p.Summary("uni"); got.String() != want {
			t.Errorf("%s: Summary() = %q, want %q", role, got, want)
		}
	}
}

// TestLinkThatIgnoresNewLeaderIsUnmeasured checks that a link whose filter permits only the
// previous leader does not count as silent during an attack, and is measured once it answers.
func TestLinkThatIgnoresNewLeaderIsUnmeasured(t *testing.T) {
	for _, end := range []string{customerAddr, providerAddr} {
		w := newSimulation(t, customerWithLinks("uni", uniLink))
		w.run(time.Minute)
		follower := w.newProber(w)
		follower.ApplySnapshot(w.Snapshot())
		w.Prober = follower
		// The follower has taken over, and one end does not answer it.
		lose(end, 1)(w)
		w.run(time.Minute, "uni")
		want := fmt.Sprintf("no reply from %s; %s from %s", end, reasonNewLeader, nodeAddr)
		if _, why := w.Summary("uni"); why.String() != want || len(w.PrioritizeAndGetEchoes("uni").Echoes) > 0 {
			t.Errorf("%s is silent: reason = %q with %d echoes, want %q with none", end, why, len(w.PrioritizeAndGetEchoes("uni").Echoes), want)
		}
		lose(end, 0)(w)
		w.run(12*time.Second, "uni")
		if got := w.verdict("uni", 10*time.Second); got != "clean" {
			t.Errorf("%s answers again: verdict = %s, want clean", end, got)
		}
	}
}

// TestNewLeaderCorrectsMisidentifiedLinkEnds checks that a new leader soon sends the large requests
// to the customer's end if the previous leader took our end for the customer's.
func TestNewLeaderCorrectsMisidentifiedLinkEnds(t *testing.T) {
	w := newSimulation(t, customerWithLinks("uni", uniLink))
	w.run(time.Minute)
	memory := w.Snapshot()
	memory.GetCustomers()[0].GetLinks()[0].Far = providerAddr
	follower := w.newProber(w)
	follower.ApplySnapshot(memory)
	w.Prober = follower
	w.run(time.Minute)
	if got := w.lastSize[netip.MustParseAddr(customerAddr)]; got != largeSize {
		t.Errorf("the customer's end gets requests of %d bytes, want %d", got, largeSize)
	}
}
