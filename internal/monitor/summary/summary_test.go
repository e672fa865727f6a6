package summary_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/apitest"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/integration/faketime"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/monitor/summary"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

var (
	host = netip.MustParsePrefix("203.0.113.10/32")
	edge = netip.MustParseAddr("192.0.2.1")
	// chargen is 3 Gbit/s from three hosts.
	chargen = sim.Stream{PPS: 300e3, Protocol: 17, From: sim.Values{{19}}, Size: sim.Values{{1250}}, Crowd: 8, Sources: 3}
)

// world is a node whose customer has a line of 1 Gbit/s, and whose flow store has two minutes of its traffic before a flood.
type world struct {
	*apitest.Cluster
	*sim.Store
	t    *testing.T
	book *traffic.Book
	path string
	seq  uint64
	dead atomic.Bool

	recorder *summary.Recorder
	stop     func()
}

func (w *world) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if w.dead.Load() {
		return nil, errors.New("connection refused")
	}
	if q.Targets[0] != host {
		return &flow.Samples{From: q.From, To: q.To}, nil
	}
	s, err := w.Store.Sample(ctx, q)
	if err != nil {
		return nil, err
	}
	for i := range s.Records {
		s.Records[i].Exporter = edge
		s.Records[i].Input = 7
	}
	return s, nil
}

func newWorld(t *testing.T) *world {
	now := time.Now()
	w := &world{
		Cluster: apitest.NewCluster(now, controller.Member{ID: "n1"}), t: t, book: traffic.New(traffic.Config{}),
		Store: &sim.Store{Since: now.Add(-2 * time.Minute), Streams: sim.OfficeWith(now, chargen)}, path: filepath.Join(t.TempDir(), "summaries"),
	}
	w.write(&decide.FinalizeRequest{Level: policy.LevelMax})
	w.write(&decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}, Capacity: 1e9 / 8},
		&inventory.Router{
			Name: "edge1", Address: edge, ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
			Validation: inventory.ValidationDisabled, Profile: "gobgp", MaxPrefix: 1000,
		},
	}})
	wait(5 * time.Second)
	return w
}

func wait(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func (w *world) run(store flow.Sampler) {
	r := summary.New(summary.Deps{
		State: w.State, Traffic: w.book, Store: store, Listed: api.ListedAttack, Path: w.path, Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := r.Run(ctx); err != nil {
			w.t.Error(err)
		}
	})
	w.recorder = r
	w.stop = func() {
		cancel()
		running.Wait()
	}
	w.t.Cleanup(w.stop)
}

func (w *world) write(r decide.Request) {
	w.t.Helper()
	out, err := w.Node("n1").Write(w.t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: r})
	if err != nil || out.Decision.Verdict.Kind == policy.Refused {
		w.t.Fatalf("%v %+v", err, out.Decision.Verdict)
	}
}

// report sends a signal that no policy takes.
func (w *world) report(kind attack.SignalKind, id string, target netip.Prefix) {
	w.t.Helper()
	w.seq++
	s := attack.Signal{
		Source: "d", AttackID: id, Seq: w.seq, Kind: kind, Vector: attack.VectorUDPFlood, Targets: []netip.Prefix{target},
		BitsPerSecond: 3e9, Confidence: 0.9,
	}
	verdicts, err := w.Node("n1").Report(w.t.Context(), "detector/d", []attack.Signal{s})
	if err != nil {
		w.t.Fatal(err)
	}
	w.book.Judged(w.State(), &s, verdicts[0], time.Now())
}

func (w *world) find(q summary.Query) *pb.AttackSummary {
	w.t.Helper()
	s, _ := w.recorder.Find(q)
	if s == nil {
		w.t.Fatalf("no summary for %+v", q)
	}
	return s
}

func parts(s *pb.AttackSummary, dimension string) []*pb.TrafficPart {
	for _, b := range s.GetComposition() {
		if b.GetDimension() == dimension {
			return b.GetParts()
		}
	}
	return nil
}

func near(t *testing.T, what string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > want/5 {
		t.Errorf("%s is %g, want about %g", what, got, want)
	}
}

func TestSummaryFollowsAnAttackAndOutlivesIt(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.run(w)
		w.report(attack.SignalStart, "a", host)
		wait(25 * time.Second)
		s := w.find(summary.Query{Target: host})
		if len(s.GetMissing()) > 0 || len(s.GetServices()) == 0 || s.GetAttack().GetConfidence() != 0.9 {
			t.Fatalf("the unmitigated attack: %v", s)
		}
		port := parts(s, "source_port")[0]
		if port.GetValue() != "udp/19" || port.UsualShare == nil || port.GetUsualShare() > 0.01 {
			t.Errorf("the top source port is %v", port)
		}
		near(t, "the top port's rate", port.GetBitsPerSecond(), 3e9)
		for _, source := range parts(s, "source")[:3] {
			near(t, "the rate of "+source.GetValue(), source.GetBitsPerSecond(), 1e9)
		}
		if got := parts(s, "interface")[0].GetValue(); got != "edge1 ifIndex 7" {
			t.Errorf("it enters at %q", got)
		}
		usual := s.GetUsualBitsPerSecond()
		congested := 1e9 / (3e9 + usual)
		near(t, "delivery without rules", s.GetServices()[0].GetWithRules(), congested)
		near(t, "the traffic before the attack", s.GetTraffic().GetPoints()[25].GetArrives(), usual)
		if before := s.GetTraffic().GetPoints()[0]; before.Arrives != nil {
			t.Errorf("before the store began, the curve says %v", before)
		}

		match, err := flowspec.ParseMatch("ipv4 proto udp sport 19")
		if err != nil {
			t.Fatal(err)
		}
		w.write(&decide.StartRequest{Targets: []netip.Prefix{host}, Match: match, Action: attack.Action{Kind: attack.Discard}, AtOnce: "test"})
		wait(25 * time.Second)
		w.report(attack.SignalEnd, "a", host)
		wait(5 * time.Second)
		s = w.find(summary.Query{Mitigation: "M1"})
		near(t, "delivery with the rule", s.GetServices()[0].GetWithRules(), 1)
		near(t, "delivery without it", s.GetServices()[0].GetWithoutRules(), congested)
		last := s.GetTraffic().GetPoints()[len(s.GetTraffic().GetPoints())-1]
		near(t, "offered", last.GetArrives(), 3e9+usual)
		// The flood leaves about 40 samples for the legitimate traffic, so its rate is rough.
		if passed := last.GetThrough(); passed < usual/4 || passed > 3*usual {
			t.Errorf("%g passes, want about %g", passed, usual)
		}

		w.stop()
		data, err := os.ReadFile(w.path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(w.path, slices.Concat([]byte("damaged\n"), data, data[:len(data)/2]), 0o600); err != nil {
			t.Fatal(err)
		}
		w.run(nil)
		if restored := w.find(summary.Query{Target: host}); s.GetEnded() == nil || !proto.Equal(restored, s) {
			t.Errorf("after a restart it is\n%v\nwant\n%v", restored, s)
		}
		if other, _ := w.recorder.Find(summary.Query{Target: host, Customer: "lab-b"}); other != nil {
			t.Error("another customer finds it")
		}
		wait(5 * time.Minute)
		w.report(attack.SignalStart, "b", host)
		wait(5 * time.Second)
		next, earlier := w.recorder.Find(summary.Query{Target: host})
		if next.GetAttack().GetAttackId() != "b" || len(earlier) != 1 {
			t.Fatalf("the next attack is %v, after %v", next, earlier)
		}
		if id := w.find(summary.Query{Target: host, At: earlier[0].AsTime()}).GetAttack().GetAttackId(); id != "a" {
			t.Errorf("the earlier attack is %s", id)
		}
	})
}

func TestWithoutFlowsTheReportedRateIsPlotted(t *testing.T) {
	for _, name := range []string{"no store", "dead store"} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.dead.Store(true)
				w.run(map[string]flow.Sampler{"dead store": w}[name])
				const attacks = 100
				target := func(i int) netip.Prefix { return netip.MustParsePrefix(fmt.Sprintf("203.0.113.%d/32", 2*i)) }
				for i := range attacks {
					w.report(attack.SignalStart, fmt.Sprint(i), target(i))
				}
				wait(15 * time.Second)
				for i := range attacks {
					s := w.find(summary.Query{Target: target(i)})
					points := s.GetTraffic().GetPoints()
					claims := len(s.GetComposition())+len(s.GetServices()) > 0 || s.UsualBitsPerSecond != nil || s.GetTraffic().GetEstimated()
					if claims || len(s.GetMissing()) != 1 || len(points) == 0 || points[len(points)-1].GetArrives() != 3e9 {
						t.Fatalf("attack %d: %v", i, s)
					}
				}
			})
		})
	}
}
