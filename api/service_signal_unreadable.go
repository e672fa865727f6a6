package api

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// withoutMatch returns a copy of a signal without the fields that describe its packets, for use if
// one of them is unreadable. A rule from the remaining fields would be wider than the detector
// intended, so the copy is marked as inseparable, and its explanation gives the problem.
func withoutMatch(in *pb.Signal, problem string) *pb.Signal {
	out := proto.CloneOf(in)
	out.Protocols = nil
	out.SourcePrefixes = nil
	out.SourcePorts, out.DestinationPorts = nil, nil
	out.PacketLengths = nil
	out.Signatures, out.Proposal = nil, nil
	out.Unreadable, out.RenewOnly = "", false
	out.Inseparable = true
	out.Explanation = attack.TruncateExplanation("the detector's description of the packets is unreadable: " + problem)
	return out
}

// recordUnreadableAttacks records the attacks whose signals were refused only for their description
// of the packets. They get no rule, so they must reach the person on call. The signals do not enter
// the decision, so they end no running mitigation, and the detector can correct them under the same
// sequence number.
func (s *signalService) recordUnreadableAttacks(ctx context.Context, by auth.Caller, in []*pb.Signal, verdicts []*pb.Verdict) {
	var (
		refused pb.ReportRequest
		signals []attack.Signal
		facts   []incident.Facts
	)
	for i, verdict := range verdicts {
		if len(verdict.GetViolations()) == 0 || in[i].GetKind() == pb.SignalKind_SIGNAL_KIND_END {
			continue
		}
		v := &convert.Violations{}
		if sig := v.ParseSignal(by.Name, withoutMatch(in[i], cmp.Or(in[i].GetUnreadable(), verdict.GetText()))); v.Err() == nil {
			refused.Signals = append(refused.Signals, in[i])
			signals = append(signals, sig)
			facts = append(facts, incident.FactsOf(in[i]))
		}
	}
	if len(signals) == 0 {
		return
	}
	_, err := runOnLeader(ctx, s.Server, pb.SignalService_Report_FullMethodName, &refused, func(context.Context) (*pb.ReportResponse, error) {
		st := s.ctrl.State()
		_, quarantined := st.Quarantined(by.Name, s.deps.Now())
		for i, sig := range s.enforceObserveMode(by.Name, signals, facts) {
			last, known := st.Attack(sig.Source, sig.AttackID)
			outdated := known && sig.Seq != 0 && sig.Seq <= last.Seq
			drill := sig.Drill && !facts[i].ObserveMode
			if quarantined || outdated || drill {
				continue
			}
			why := reason.NoSafeRule.Textf("no rule for the %s on %s: %s", sig.Vector.Words(), space.List(sig.Targets), sig.Explanation)
			s.deps.Traffic.Add(st, &sig, record.Verdict{Kind: record.Observed, Reason: why}, s.deps.Now(), facts[i])
		}
		return &pb.ReportResponse{}, nil
	})
	if err != nil {
		s.deps.Logger.WarnContext(ctx, "cannot record attacks with unreadable signals", "detector", by.Name, "signals", len(signals), "error", err)
	}
}
