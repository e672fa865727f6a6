package drill

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Targets maps addresses and prefixes of the lab to their counterparts in a real network. The
// mapping of a prefix applies to every address in it.
type Targets map[netip.Prefix]netip.Prefix

// ParseTargets parses pairs such as 203.0.113.10=192.0.2.7 and 203.0.113.0/24=192.0.2.0/24, with
// the lab's address on the left.
func ParseTargets(pairs []string) (Targets, error) {
	out := Targets{}
	for _, pair := range pairs {
		of, in, found := strings.Cut(pair, "=")
		from, err := parsePrefix(of)
		to, err2 := parsePrefix(in)
		sameSize := from.Addr().Is4() == to.Addr().Is4() && from.Bits() == to.Bits()
		malformed := !found || err != nil || err2 != nil
		if malformed || !sameSize {
			return nil, &client.UsageError{Text: fmt.Sprintf("%q is not a valid target mapping; map an address of the scenario to one of yours, "+
				"such as 203.0.113.10=192.0.2.7, or use two prefixes of the same length", pair)}
		}
		out[from] = to
	}
	return out, nil
}

// translatePrefix maps the lab prefix p to the real network, using the longest matching entry, and
// keeps the host bits of p. It returns p unchanged if no entry contains p.
func (t Targets) translatePrefix(p netip.Prefix) netip.Prefix {
	best, found := p, -1
	for from, to := range t {
		if from.Bits() <= found || !from.Contains(p.Addr()) || p.Bits() < from.Bits() {
			continue
		}
		found = from.Bits()
		octets, host := to.Addr().AsSlice(), p.Addr().AsSlice()
		for bit := from.Bits(); bit < len(octets)*8; bit++ {
			mask := byte(0x80) >> (bit % 8)
			octets[bit/8] = octets[bit/8]&^mask | host[bit/8]&mask
		}
		if a, ok := netip.AddrFromSlice(octets); ok {
			best = netip.PrefixFrom(a, p.Bits())
		}
	}
	return best
}

// previewCase is a signal derived from a scenario step, with the verdict that a preview of the
// signal should return.
type previewCase struct {
	name   string
	at     time.Duration
	signal *pb.Signal
	// want is the expected verdict code. If it is empty, the expected code is reason.Mitigated, or
	// reason.TargetProtected if the field unanswered is true.
	want       string
	unanswered bool
}

// PreviewOnCluster previews how a running cluster would respond to the attacks and signals of a scenario.
// Each signal carries the drill mark and is sent only to the Preview RPC, so nothing is reported,
// logged or announced. Against sends no packets, injects no faults and makes no calls to operators,
// and the record omits the objectives about them.
func PreviewOnCluster(ctx context.Context, c *client.Client, where, source string, s *Scenario, targets Targets, onEvent func(Event)) (*Record, error) {
	r := &Record{
		Format: RecordFormat, Scenario: s.Name, Title: s.Title, Story: s.Story, Began: time.Now(), Lasted: Offset(s.Lasts),
		Where: "cluster " + where + ", preview only: nothing was announced", Detector: "the drill itself",
	}
	recordEvent := func(e Event) {
		r.Events = append(r.Events, e)
		onEvent(e)
	}
	for _, q := range previewCases(s, targets) {
		began := time.Now()
		answer, err := c.Signals.Preview(ctx, &pb.SignalServicePreviewRequest{Signal: q.signal, Source: source})
		if err != nil {
			return nil, fmt.Errorf("cannot preview the response to %s: %w", q.name, err)
		}
		took := time.Since(began)
		if err := checkTreatedAsDrill(answer); err != nil {
			return nil, fmt.Errorf("cannot continue the drill: %w", err)
		}
		would := answer.GetWould()
		recordEvent(Event{
			At: Offset(q.at), Kind: Signalled, Who: "the drill", Name: q.name, Code: would.GetCode(), Targets: q.signal.GetTargets(),
			Text: fmt.Sprintf("%s on %s: %s", q.signal.GetVector(), strings.Join(q.signal.GetTargets(), ", "), would.GetText()),
		})
		started := would.GetKind() == pb.VerdictKind_VERDICT_KIND_MITIGATED || would.GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING
		for _, m := range answer.GetMitigations() {
			if started {
				recordEvent(Event{
					At: Offset(q.at + took), Kind: Decided, Who: "policy " + m.GetPolicy(), Mitigation: "would-" + q.name, Targets: m.GetTargets(),
					Text: "would announce " + strings.Join(m.GetRules(), "; "),
				})
			}
		}
		r.Objectives = append(r.Objectives, q.verdictObjective())
		r.Attacks = append(r.Attacks, AttackRecord{
			Name: q.name, Vector: q.signal.GetVector(), Targets: q.signal.GetTargets(), From: Offset(q.at), Until: Offset(s.Lasts), Unanswered: q.unanswered,
		})
	}
	if len(r.Objectives) == 0 {
		return nil, &client.UsageError{Text: fmt.Sprintf("scenario %s has no attack or signal to preview on a cluster", s.Name)}
	}
	r.Objectives = append(r.Objectives, Objective{Measure: FalseTriggers})
	return r, nil
}

// checkTreatedAsDrill returns an error unless the server treated the signal as a drill. The
// caller must send no further signals to a server that does not support the drill mark.
func checkTreatedAsDrill(a *pb.SignalServicePreviewResponse) error {
	if code := a.GetVerdict().GetCode(); code != string(reason.Drill) || a.GetWould() == nil {
		return fmt.Errorf("the server responded to a drill signal with %q and without a preview; it may be older than this program", code)
	}
	return nil
}

func (q *previewCase) verdictObjective() Objective {
	switch {
	case q.want != "":
		return Objective{Measure: Verdict, Of: q.name, Want: q.want}
	case q.unanswered:
		return Objective{Measure: Verdict, Of: q.name, Want: string(reason.TargetProtected)}
	default:
		return Objective{Measure: Verdict, Of: q.name, Want: string(reason.Mitigated)}
	}
}

// previewCases returns the scenario's own signals and the signals that a detector would send about
// its attacks, with their addresses translated by targets.
func previewCases(s *Scenario, targets Targets) []previewCase {
	var out []previewCase
	for _, step := range s.Steps {
		var q previewCase
		switch {
		case step.Attack != nil:
			f := &step.Attack.Flow
			q = previewCase{name: f.Class, unanswered: step.Attack.Unanswered, signal: &pb.Signal{Vector: string(f.Vector), PacketsPerSecond: float64(f.PPS), Confidence: 1}}
			for _, p := range f.Destinations {
				q.signal.Targets = append(q.signal.Targets, targets.translatePrefix(p.Prefix).String())
			}
			if f.Protocol != 0 {
				q.signal.Protocols = []uint32{uint32(f.Protocol)}
			}
		case step.Signal != nil:
			q = previewCase{name: step.Signal.Name, want: step.Signal.Want, signal: proto.CloneOf(step.Signal.Signal)}
			q.signal.Targets = nil
			for _, t := range step.Signal.Signal.GetTargets() {
				if p, err := parsePrefix(t); err == nil {
					q.signal.Targets = append(q.signal.Targets, targets.translatePrefix(p).String())
				}
			}
		default:
			continue
		}
		q.at = step.At
		q.signal.AttackId = "drill-" + q.name
		q.signal.Seq = 1
		q.signal.Kind = pb.SignalKind_SIGNAL_KIND_START
		q.signal.Drill = true
		out = append(out, q)
	}
	return out
}
