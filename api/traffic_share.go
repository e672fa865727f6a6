package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// sharePause is the least time between two tellings of new attacks.
	sharePause = time.Second
	// askBefore is how long before the end of a step the members are asked what routers count, so that the sums have it.
	askBefore = 2 * time.Second
	// shareTime bounds how long a member may take to hear.
	shareTime = 5 * time.Second
	// olderFor is how long a member is left alone that does not know the question, since it runs an older version.
	olderFor = 10 * time.Minute
	// sharedAtOnce is how many attacks or sums one message holds.
	sharedAtOnce = 2000
	// shareRest follows each message that is full of attacks. Without it all nodes encode or decode 20,000 attacks at the same moment, and
	// decisions wait. All rests together are shorter than sharePause.
	shareRest = 50 * time.Millisecond
)

// sharer tells the other members what this node knows of traffic while it leads.
type sharer struct {
	*Server
	calls   sync.WaitGroup
	members map[string]*sharedWith // by name
	looks   atomic.Bool            // at what routers receive

	mu     sync.Mutex // guards counts
	counts map[string]memberCounts
}

// sharedWith is a member that is told.
type sharedWith struct {
	busy  atomic.Bool
	later time.Duration // elapsed, before which it is not asked again; whoever made it busy may use it
}

// memberCounts are what the routers count that report to a member.
type memberCounts struct {
	at time.Duration // elapsed
	of map[policy.MitigationID]traffic.Count
}

// shareTraffic sums up traffic at each step while this node leads, and tells the other members, until ctx ends. New attacks are told at
// once. With each telling the members say what routers count.
func (s *Server) shareTraffic(ctx context.Context) {
	sh := &sharer{Server: s, members: make(map[string]*sharedWith), counts: make(map[string]memberCounts)}
	defer sh.calls.Wait()
	due, asked := nextStep(s.deps.Now()), false
	for {
		changed := s.deps.Traffic.Changed() // before the look
		next := due
		if !asked {
			next = due.Add(-askBefore)
		}
		step := time.NewTimer(next.Sub(s.deps.Now()))
		select {
		case <-ctx.Done():
		case <-changed:
		case <-step.C:
		}
		step.Stop()
		now := s.deps.Now()
		whole := !now.Before(due)
		looked := asked
		asked = !whole && !now.Before(due.Add(-askBefore))
		if whole {
			due = nextStep(now)
		}
		if _, leads, _ := s.ctrl.Leader(); leads && ctx.Err() == nil {
			if asked && !looked {
				sh.look(ctx)
			}
			sh.tell(ctx, whole)
		}
		pause := time.NewTimer(sharePause)
		select {
		case <-ctx.Done():
			pause.Stop()
			return
		case <-pause.C:
		}
	}
}

// look finds out which mitigations no router receives, for the step that ends soon. Nothing waits for it.
func (sh *sharer) look(ctx context.Context) {
	if !sh.looks.CompareAndSwap(false, true) {
		return
	}
	sh.calls.Go(func() {
		defer sh.looks.Store(false)
		st := sh.ctrl.State()
		found := sh.Unreached(ctx, st, sh.deps.Traffic.Announced(st, sh.deps.Now()))
		for id, c := range sh.counted(st) {
			if c.Met > 0 { // a router may keep rules without a session
				delete(found, id)
			}
		}
		if ctx.Err() == nil {
			sh.deps.Traffic.Reach(found, sh.deps.Now())
		}
	})
}

func nextStep(now time.Time) time.Time { return now.Truncate(traffic.Step).Add(traffic.Step) }

// tell tells all others what is new, or everything at the end of a step.
func (sh *sharer) tell(ctx context.Context, whole bool) {
	var news traffic.News
	if whole {
		st := sh.ctrl.State()
		news = sh.deps.Traffic.Step(st, sh.counted(st), sh.deps.Now())
	} else {
		news = sh.deps.Traffic.News(sh.deps.Now())
	}
	others := sh.others()
	if len(others) == 0 {
		return
	}
	requests := newsProto(news)
	for _, m := range others {
		to := sh.members[m.ID]
		if to == nil {
			to = &sharedWith{}
			sh.members[m.ID] = to
		}
		if !to.busy.CompareAndSwap(false, true) {
			continue // the next step tells it everything
		}
		sh.calls.Go(func() {
			defer to.busy.Store(false)
			if sh.deps.Elapsed() < to.later {
				return
			}
			switch err := sh.tellOne(ctx, m, requests); status.Code(err) {
			case codes.Unimplemented, codes.PermissionDenied:
				to.later = sh.deps.Elapsed() + olderFor
			default: // it is gone, or told again soon
			}
		})
	}
}

func (sh *sharer) tellOne(ctx context.Context, m controller.Member, requests []*tidegatev1.ShareTrafficRequest) error {
	ctx, cancel := context.WithTimeout(ctx, shareTime)
	defer cancel()
	conn, err := sh.dial(m)
	if err != nil {
		return err
	}
	stream, err := tidegatev1.NewMemberServiceClient(conn).ShareTraffic(ctx)
	if err != nil {
		return err
	}
	sendPaced(ctx, stream.Send, requests)
	resp, err := stream.CloseAndRecv()
	if err != nil {
		return err
	}
	counts := memberCounts{sh.deps.Elapsed(), make(map[policy.MitigationID]traffic.Count)}
	for _, c := range resp.GetCounts() {
		counts.of[policy.MitigationID(c.GetMitigation())] = traffic.Count{Met: c.GetMet(), Passed: c.GetPassed(), Routers: int(c.GetRouters())}
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.counts[m.ID] = counts
	return nil
}

// sendPaced sends until one fails; the end of the stream says why.
func sendPaced(ctx context.Context, send func(*tidegatev1.ShareTrafficRequest) error, requests []*tidegatev1.ShareTrafficRequest) {
	for _, r := range requests {
		if send(r) != nil {
			return
		}
		if len(r.GetAttacks()) == sharedAtOnce {
			select {
			case <-time.After(shareRest):
			case <-ctx.Done():
			}
		}
	}
}

// counted adds up what the routers count, whichever node they report to.
func (sh *sharer) counted(st *policy.State) map[policy.MitigationID]traffic.Count {
	now := sh.deps.Elapsed()
	out := sh.evidence.Rates(st, now)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, m := range sh.counts {
		if now-m.at > 2*traffic.Step {
			continue
		}
		for id, c := range m.of {
			out[id] = out[id].Add(c)
		}
	}
	return out
}

// ShareTraffic takes what the leader knows of traffic.
func (s *memberService) ShareTraffic(stream grpc.ClientStreamingServer[tidegatev1.ShareTrafficRequest, tidegatev1.ShareTrafficResponse]) error {
	var news traffic.News
	for {
		req, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if !req.GetAt().IsValid() {
			v := &convert.Violations{}
			v.Add("at", "it is missing", "write the time")
			return v.Err()
		}
		if err := addNews(&news, req); err != nil {
			return err
		}
	}
	from, err := caller(stream.Context())
	if err != nil {
		return err
	}
	st := s.ctrl.State()
	if leader, self, known := s.ctrl.Leader(); !self && known && leader.ID == from.Name && !news.At.IsZero() { // else it leads no more, and does not know it yet
		s.deps.Traffic.Hear(st, news)
	}
	out := &tidegatev1.ShareTrafficResponse{}
	for id, c := range s.evidence.Rates(st, s.deps.Elapsed()) {
		out.Counts = append(out.Counts, &tidegatev1.MitigationCount{Mitigation: uint64(id), Met: c.Met, Passed: c.Passed, Routers: uint32(c.Routers)})
	}
	return stream.SendAndClose(out)
}

// newsProto is what the leader tells, in messages that are not too long.
func newsProto(n traffic.News) []*tidegatev1.ShareTrafficRequest {
	first := &tidegatev1.ShareTrafficRequest{At: convert.TimeProto(n.At), Whole: n.Whole}
	for _, k := range n.Ended {
		first.Ended = append(first.Ended, &tidegatev1.Attack{Source: k.Source, AttackId: k.ID})
	}
	if n.Effects.Others != nil {
		first.EffectUnknown = n.Effects.Others.NoAttack
	}
	out := []*tidegatev1.ShareTrafficRequest{first}
	for some := range slices.Chunk(slices.Sorted(maps.Keys(n.Effects.Mitigations)), sharedAtOnce) {
		r := &tidegatev1.ShareTrafficRequest{At: first.GetAt(), Whole: n.Whole}
		for _, id := range some {
			r.Effects = append(r.Effects, &tidegatev1.MitigationEffect{Mitigation: convert.FormatID(id), Effect: effectProto(n.Effects.Mitigations[id])})
		}
		out = append(out, r)
	}
	for some := range slices.Chunk(n.Attacks, sharedAtOnce) {
		r := &tidegatev1.ShareTrafficRequest{At: first.GetAt(), Whole: n.Whole}
		for _, a := range some {
			one := attackProto(a)
			v := convert.VerdictProto(a.Verdict)
			one.Mitigation, one.WhyCode, one.Why = v.GetMitigation(), v.GetCode(), v.GetText()
			if len(a.Unlisted) > 0 { // among members, this field holds only the further targets of the prepared rules
				one.Prepared = &tidegatev1.StartRequest{Targets: convert.PrefixText(a.Unlisted)}
			}
			if e := n.Effects.Attacks[a.Key]; e != nil {
				one.Effect = effectProto(e)
			}
			r.Attacks = append(r.Attacks, &tidegatev1.ReportedAttack{Attack: one, Verdict: v.GetKind(), Unseen: a.Unseen})
		}
		out = append(out, r)
	}
	for some := range slices.Chunk(slices.Sorted(maps.Keys(n.Unreached)), sharedAtOnce) {
		r := &tidegatev1.ShareTrafficRequest{At: first.GetAt(), Whole: n.Whole}
		for _, id := range some {
			one := n.Unreached[id]
			r.Unreached = append(r.Unreached, &tidegatev1.UnreachedMitigation{Mitigation: uint64(id), Since: convert.TimeProto(one.Since), Why: one.Why})
		}
		out = append(out, r)
	}
	for some := range slices.Chunk(n.Sums, sharedAtOnce) {
		r := &tidegatev1.ShareTrafficRequest{At: first.GetAt(), Whole: n.Whole}
		for _, sum := range some {
			r.Sums = append(r.Sums, &tidegatev1.TrafficSum{
				Mitigation: uint64(sum.Mitigation), Customer: string(sum.Customer), Point: pointProto(sum.Point), Estimated: sum.Estimated,
			})
		}
		out = append(out, r)
	}
	return out
}

// addNews is the inverse of newsProto.
func addNews(n *traffic.News, r *tidegatev1.ShareTrafficRequest) error {
	if len(n.Attacks)+len(r.GetAttacks()) > traffic.MaxAttacks {
		return fmt.Errorf("cannot take more than %d attacks", traffic.MaxAttacks)
	}
	n.At, n.Whole = r.GetAt().AsTime(), r.GetWhole()
	for _, k := range r.GetEnded() {
		n.Ended = append(n.Ended, traffic.Key{Source: k.GetSource(), ID: k.GetAttackId()})
	}
	for _, in := range r.GetAttacks() {
		a, err := attackFrom(in)
		if err != nil {
			return err
		}
		n.Attacks = append(n.Attacks, a)
	}
	for _, u := range r.GetUnreached() {
		one := traffic.Unreached{Why: u.GetWhy()}
		if u.GetSince() != nil {
			one.Since = u.GetSince().AsTime()
		}
		if n.Unreached == nil {
			n.Unreached = make(map[policy.MitigationID]traffic.Unreached)
		}
		n.Unreached[policy.MitigationID(u.GetMitigation())] = one
	}
	for _, sum := range r.GetSums() {
		p := traffic.Point{Arrives: traffic.Unknown, Through: traffic.Unknown}
		if in := sum.GetPoint(); in != nil && in.Arrives != nil {
			p.Arrives = in.GetArrives()
		}
		if in := sum.GetPoint(); in != nil && in.Through != nil {
			p.Through = in.GetThrough()
		}
		n.Sums = append(n.Sums, traffic.Sum{
			Mitigation: policy.MitigationID(sum.GetMitigation()), Customer: inventory.CustomerID(sum.GetCustomer()), Point: p, Estimated: sum.GetEstimated(),
		})
	}
	return addEffects(&n.Effects, r)
}

func attackFrom(r *tidegatev1.ReportedAttack) (*traffic.Attack, error) {
	v, in := &convert.Violations{}, r.GetAttack()
	a := &traffic.Attack{
		Key: traffic.Key{Source: in.GetSource(), ID: in.GetAttackId()}, First: in.GetFirstReported().AsTime(), Last: in.GetLastReported().AsTime(),
		Vector: attack.Vector(in.GetVector()), Bits: in.GetBitsPerSecond(), Packets: in.GetPacketsPerSecond(), TargetCount: int(in.GetTargetCount()),
		Explanation: in.GetExplanation(), Peak: in.GetPeakBitsPerSecond(), Confidence: in.GetConfidence(),
		PartOf: in.GetPartOf(), Signatures: in.GetSignatures(), Proposal: proposalFrom(in.GetProposal()),
		SignatureEffect: signatureEffectFrom(in.GetSignatureEffect()),
		Customer:        inventory.CustomerID(in.GetCustomer()), Unseen: r.GetUnseen(),
		Verdict: policy.Verdict{Kind: policy.VerdictKind(r.GetVerdict()), Reason: reason.Reason{Code: reason.Code(in.GetWhyCode()), Text: in.GetWhy()}},
	}
	if in.GetMitigation() != "" {
		a.Verdict.Mitigation = v.MitigationID("mitigation", in.GetMitigation())
	}
	var errs []error
	prefix := func(text string) netip.Prefix {
		p, err := netip.ParsePrefix(text)
		errs = append(errs, err)
		return p
	}
	if in.GetLink() != "" {
		a.Link = prefix(in.GetLink())
	}
	for _, t := range in.GetTargets() {
		a.Targets = append(a.Targets, prefix(t))
	}
	for _, t := range in.GetPrepared().GetTargets() {
		a.Unlisted = append(a.Unlisted, prefix(t))
	}
	return a, errors.Join(append(errs, v.Err())...)
}
