package impact_test

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

func victim() *impact.Request {
	return &impact.Request{Victim: impact.Victim{Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")}, Capacity: 1e9}}
}

// reflectionStore returns a store whose history begins at second since, and in which a reflection
// flood begins at second 0.
func reflectionStore(since int) *sim.Store {
	return &sim.Store{Since: at(since), Streams: sim.OfficeTrafficWith(at(0), sim.ReflectionFlood())}
}

type samplerFunc func(context.Context, flow.SampleQuery) (*flow.Samples, error)

func (f samplerFunc) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	return f(ctx, q)
}

// checkStopsFloodOnly checks that err is nil, that r matches the reflection flood but not the
// office's traffic, and that its excess is about the given number of packets per second.
func checkStopsFloodOnly(t *testing.T, r *impact.Suggestion, err error, packets float64) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	flood, target := sim.ReflectionFlood(), victim().Targets[0]
	if flood.MatchedShare(target, r.Matches()) < 0.95 || math.Abs(r.Excess.Packets/packets-1) > 0.15 {
		t.Errorf("suggestion = %+v, want matches for at least 0.95 of the flood and an excess of about %g pps", r, packets)
	}
	for _, s := range sim.OfficeTraffic() {
		if s.MatchedShare(target, r.Matches()) > 0.05 {
			t.Errorf("%v matches more than 0.05 of the legitimate stream %s, want it spared", r.Matches(), s.Name)
		}
	}
}

// TestDeriveMatchesFloodAndSparesBaseline checks that Session.Derive suggests matches that cover a
// reflection flood and spare the legitimate traffic. This must hold if the attack is reported
// early, late or never, if the flow store lags, after an earlier flood, and between two pulses.
func TestDeriveMatchesFloodAndSparesBaseline(t *testing.T) {
	during := func(floods func(second float64) bool) *sim.Store {
		s := reflectionStore(-900)
		s.Streams = func(t time.Time) []sim.Stream {
			if floods(t.Sub(at(0)).Seconds()) {
				return append(sim.OfficeTraffic(), sim.ReflectionFlood())
			}
			return sim.OfficeTraffic()
		}
		return s
	}
	lagging := samplerFunc(func(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
		if q.To.After(at(30)) {
			q.To = at(30)
		}
		return reflectionStore(-600).Sample(ctx, q)
	})
	// The flood has 350,000 packets per second. In the last row it has run for only 20 of 40 s.
	for name, row := range map[string]struct {
		store         flow.Sampler
		reported, now time.Time
		packets       float64
	}{
		"seconds into the attack":       {reflectionStore(-120), at(3), at(3), 350e3},
		"reported five minutes late":    {reflectionStore(-900), at(300), at(300), 350e3},
		"not reported":                  {reflectionStore(-900), time.Time{}, at(90), 350e3},
		"running for hours":             {reflectionStore(-900), at(5), at(9000), 350e3},
		"the store lags":                {lagging, at(5), at(280), 350e3},
		"an earlier flood":              {during(func(s float64) bool { return s >= 0 || s > -400 && s < -300 }), at(2), at(20), 350e3},
		"in a pause between two pulses": {during(func(s float64) bool { return s >= 0 && s < 20 }), at(2), at(40), 175e3},
	} {
		t.Run(name, func(t *testing.T) {
			v := victim()
			v.Reported = row.reported
			r, err := impact.NewSession(row.store).Derive(t.Context(), v, row.now)
			checkStopsFloodOnly(t, r, err, row.packets)
		})
	}
}

// TestDeriveReportsMissingBaselineOrSamplingRate checks the verdict of Session.Derive if the flow
// history begins during the attack: NoBaseline for a short history, and NoExcess for a longer one.
// Flows without a sampling rate must cause ErrUnknownRate.
func TestDeriveReportsMissingBaselineOrSamplingRate(t *testing.T) {
	// The query is made at second 100, so the history is 5 or 80 s long.
	for since, want := range map[int]signature.Classification{95: signature.NoBaseline, 20: signature.NoExcess} {
		store := &sim.Store{Since: at(since), Streams: sim.OfficeTrafficWith(at(0), sim.Stream{PPS: 50e3, Protocol: 17, To: sim.Values{{5000}}, Size: sim.Values{{900}}})}
		r, err := impact.NewSession(store).Derive(t.Context(), victim(), at(100))
		if err != nil || r.Verdict != want {
			t.Errorf("history begins %d s into the attack: Derive() = %+v, %v; want verdict %s", since, r, err, want)
		}
	}
	unscaled := samplerFunc(func(_ context.Context, q flow.SampleQuery) (*flow.Samples, error) {
		return &flow.Samples{From: q.From, To: q.To, Records: []flow.Record{{Time: q.From, Packets: 1e6, Bytes: 1e9, Weight: 1}}}, nil
	})
	if _, err := impact.NewSession(unscaled).Derive(t.Context(), victim(), at(0)); !errors.Is(err, impact.ErrUnknownRate) {
		t.Errorf("without a sampling rate: Derive() error = %v, want ErrUnknownRate", err)
	}
}

// captureOf writes the samples between the seconds from and to into a pcap file with the given link
// type, and returns its path.
func captureOf(t *testing.T, from, to int, link uint32) string {
	t.Helper()
	s, err := reflectionStore(-900).Sample(t.Context(), flow.SampleQuery{From: at(from), To: at(to), Targets: victim().Targets, Limit: flow.MaxSamples})
	if err != nil {
		t.Fatal(err)
	}
	var b []byte
	words := func(all ...uint32) {
		for _, w := range all {
			b = binary.LittleEndian.AppendUint32(b, w)
		}
	}
	words(0xa1b2c3d4, 4<<16|2, 0, 0, 128, link)
	for _, r := range s.Records {
		frame := sim.Frame(sim.Flow{
			Source: r.Source, Destination: r.Destination, Protocol: r.Protocol, TCPFlags: r.TCPFlags, SourcePort: r.SourcePort, DestinationPort: r.DestinationPort,
		}, 0)
		binary.BigEndian.PutUint16(frame[16:], uint16(r.Bytes))
		words(uint32(r.Time.Unix()), 0, uint32(len(frame)), uint32(r.Bytes)+14)
		b = append(b, frame...)
	}
	path := filepath.Join(t.TempDir(), "test.pcap")
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestSuggestFromCaptureMatchesOnlyFlood checks that the rules suggested from a capture match the
// flood and spare the legitimate traffic, and that a note recommends --baseline if there is no
// baseline. An unusable or missing file must cause a specific error.
func TestSuggestFromCaptureMatchesOnlyFlood(t *testing.T) {
	// Link type 1 is Ethernet. The captures hold samples at 1:2000, so the flood has 175 packets
	// per second in them. The baseline is in the same file, in a second file, or missing.
	flood := captureOf(t, 0, 10, 1)
	for _, row := range []struct {
		path, baseline string
		warns          bool
	}{{captureOf(t, -120, 10, 1), "", false}, {flood, captureOf(t, -200, -80, 1), false}, {flood, "", true}} {
		r, err := impact.SuggestFromCapture(victim(), row.path, row.baseline)
		checkStopsFloodOnly(t, r, err, 175)
		if slices.ContainsFunc(r.Notes, func(n string) bool { return strings.Contains(n, "--baseline") }) != row.warns {
			t.Errorf("SuggestFromCapture(%q, %q) notes = %q, want a note about --baseline: %t", row.path, row.baseline, r.Notes, row.warns)
		}
	}
	for path, want := range map[string]string{captureOf(t, 0, 2, 178): "link type 178", captureOf(t, 0, 1, 1): "same timestamp", flood + "x": "no such file"} {
		if _, err := impact.SuggestFromCapture(victim(), path, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("SuggestFromCapture() error = %v, want it to contain %q", err, want)
		}
	}
}

// TestSuggestionHasRulesForDoubtfulTraffic checks that traffic that may be legitimate and fits the
// line also gets suggested rules, because an operator has asked for them. The verdict must be
// "doubtful".
func TestSuggestionHasRulesForDoubtfulTraffic(t *testing.T) {
	tunnels := sim.Stream{PPS: 30e3, Protocol: 47, Size: sim.Values{{900, 1400}}, Sources: 300}
	store := &sim.Store{Since: at(-300), Streams: sim.OfficeTrafficWith(at(0), tunnels)}
	r, err := impact.NewSession(store).Derive(t.Context(), victim(), at(30))
	if err != nil {
		t.Fatal(err)
	}
	got := r.Proto(victim().Targets)
	if tunnels.MatchedShare(victim().Targets[0], r.Matches()) < 0.95 || got.GetVerdict() != "doubtful" || len(got.GetCommands()) == 0 {
		t.Errorf("suggestion = %v, want verdict doubtful, commands, and matches for at least 0.95 of the tunnels", got)
	}
}

// TestLinkSuggestionHasOnlyAccessLists checks that the suggestion for an attack on a link address
// has an access list and lists the legitimate traffic, but has no command or option that would
// start a mitigation.
func TestLinkSuggestionHasOnlyAccessLists(t *testing.T) {
	req := victim()
	req.Without = acl.Lacking()
	r, err := impact.NewSession(reflectionStore(-300)).Derive(t.Context(), req, at(30))
	checkStopsFloodOnly(t, r, err, 350e3)
	got, part := r.LinkProto(req)
	if len(got.GetCommands())+len(got.GetOptions()) > 0 || len(got.GetLegitimate()) == 0 || acl.PrintAttack(acl.Junos, part) == "" {
		t.Errorf("LinkProto() = access list %v, suggestion %v; want an access list and legitimate traffic, but no commands or options", part, got)
	}
}

// TestSuggestionForAnIdleAddressHasRules checks that a flood against an address that had no earlier
// traffic gets a suggested rule that covers at least 90 % of the flood.
func TestSuggestionForAnIdleAddressHasRules(t *testing.T) {
	for name, flood := range map[string]sim.Stream{
		"spoofed UDP":          {PPS: 400e3, Protocol: 17, Size: sim.Values{{100, 1400}}},
		"GRE":                  {PPS: 300e3, Protocol: 47, Size: sim.Values{{1000}}, Sources: 300},
		"GRE from few sources": {PPS: 300e3, Protocol: 47, Size: sim.Values{{1000}}, Sources: 3},
	} {
		t.Run(name, func(t *testing.T) {
			store := &sim.Store{Since: at(-900), Streams: func(now time.Time) []sim.Stream {
				if now.Before(at(0)) {
					return nil
				}
				return []sim.Stream{flood}
			}}
			v := victim()
			v.Reported = at(3)
			r, err := impact.NewSession(store).Derive(t.Context(), v, at(30))
			if err != nil {
				t.Fatal(err)
			}
			got := r.Proto(v.Targets)
			if len(got.GetRules()) == 0 || got.GetRules()[0].GetAttackShare() < 0.9 || len(got.GetCommands()) == 0 {
				t.Errorf("suggestion = %v, want commands and a first rule with an attack share of at least 0.9", got)
			}
		})
	}
}
