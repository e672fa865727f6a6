package summary

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/effect"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/internal/sleep"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// liveInterval and diskInterval are the least time between two looks at a victim, in a collector's memory and in a store on disk.
	liveInterval = traffic.Step
	diskInterval = time.Minute
	// restFactor is how much longer than a look the pause after it is: detection needs the store more. maxRest bounds that pause.
	restFactor = 4
	maxRest    = 10 * time.Second
	// idle is the pause while nothing is due.
	idle         = time.Second
	queryTimeout = 20 * time.Second
	// noise is the share by which the volumes of two looks at the same traffic may differ.
	noise = 0.1
	// maxRules bounds the cost of a look, which matches each sample against each rule.
	maxRules = 1000
)

// look is one round of queries about a record, which runs without the lock.
type look struct {
	record    *record
	listed    traffic.Merged
	targets   []netip.Prefix
	describer *impact.Describer
	began     time.Time // the first report
	pastFrom  time.Time // the start of the curve, if its part before the report is still to be read

	hasCapacity bool
	acting      effect.Acting
	past        []float64
	*impact.Description
}

// sampleAll looks at one victim at a time until ctx ends.
func (r *Recorder) sampleAll(ctx context.Context) {
	for {
		began := time.Now()
		rest := idle
		if l := r.next(began); l != nil {
			err := r.ask(ctx, l, began)
			if ctx.Err() != nil {
				return
			}
			r.take(l, err)
			rest = min(restFactor*time.Since(began), maxRest)
		}
		if sleep.For(ctx, rest) != nil {
			return
		}
	}
}

// next returns a look at the most overdue attack, or nil.
func (r *Recorder) next(now time.Time) *look {
	r.mu.Lock()
	defer r.mu.Unlock()
	var next *record
	for _, one := range r.records {
		due := one.GetEnded() == nil && one.listed.Attack != nil && len(one.targets) > 0 && !one.due.After(now)
		if due && (next == nil || one.due.Before(next.due)) {
			next = one
		}
	}
	if next == nil {
		return nil
	}
	next.due = now.Add(diskInterval)
	if _, live := r.deps.Store.(flow.Live); live {
		next.due = now.Add(liveInterval)
	}
	if next.describer == nil {
		next.describer = impact.NewDescriber(r.deps.Store)
	}
	l := &look{record: next, listed: next.listed, targets: next.targets, describer: next.describer}
	l.began = next.GetAttack().GetFirstReported().AsTime()
	if c := next.curve(); next.GetSampled() == nil && c.GetStep().AsDuration() == traffic.Step {
		l.pastFrom = c.GetStart().AsTime()
	}
	return l
}

var errTooManyRules = errors.New("too many rules act on the customer")

func (r *Recorder) ask(ctx context.Context, l *look, now time.Time) (err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	s := r.deps.State()
	v := victimOf(s, l.targets)
	v.Reported = l.began
	if c, ok := s.Customer(l.listed.Customer); ok && l.listed.Link.IsValid() { // a link's traffic shares the customer's line
		v.Capacity = 8 * float64(c.Capacity)
		v.Space = c.Official
	}
	l.hasCapacity = v.Capacity > 0
	l.acting = effect.ActingOn(s, r.deps.Traffic, l.listed.Customer, v)
	if len(l.acting.Rules.Rules) > maxRules {
		return errTooManyRules
	}
	beside := l.acting.Beside[:min(len(l.acting.Beside), maxRules)]
	l.Description, err = l.describer.Describe(ctx, v, l.acting.Rules, beside, now)
	if err == nil && !l.pastFrom.IsZero() {
		l.past, err = l.describer.Past(ctx, v, l.pastFrom, traffic.Step, stepsBefore)
	}
	return err
}

// victimOf also takes what no mitigation can act on, such as a link. Of such targets it takes those of one family.
func victimOf(s *policy.State, targets []netip.Prefix) *impact.Victim {
	if v, err := impact.VictimOf(s, targets); err == nil {
		return v
	}
	return &impact.Victim{Targets: slices.DeleteFunc(slices.Clone(targets), func(t netip.Prefix) bool {
		return space.FamilyOf(t) != space.FamilyOf(targets[0])
	})}
}

// take writes the result of a look into its record. After a failure, what earlier looks have found stays.
func (r *Recorder) take(l *look, err error) {
	s := r.deps.State()
	r.mu.Lock()
	defer r.mu.Unlock()
	one := l.record
	if one.describer != l.describer { // its targets have changed
		return
	}
	r.changed = true
	var ids []string
	for _, id := range l.acting.Mitigations {
		ids = append(ids, fmt.Sprintf("M%d", id))
	}
	one.Attack.Mitigations = union(one.GetAttack().GetMitigations(), ids)
	if err != nil {
		r.deps.Logger.Debug("cannot sample an attack", "targets", space.List(l.targets), "error", err)
		one.fail(failure(err))
		return
	}
	if len(l.Composition) == 0 {
		one.fail("the flow store has no recent samples of the targets")
		return
	}
	one.plotSampled(l)
	volume := flow.Volume(l.Total.Bits/8, l.Total.Packets)
	one.peak = max(one.peak, volume)
	hasRules := len(l.acting.Rules.Rules) > 0
	same := func(other float64) bool { return math.Abs(volume-other) <= noise*other }
	fading := !same(one.peak) && !same(one.last) && hasRules == one.withRules
	one.last = volume
	switch {
	case volume >= one.peak/2 && fading: // the period may hold the attack's end, and would describe a smaller one
	case volume >= one.peak/2:
		one.describe(s, l)
	case hasRules && !one.withRules:
		one.Services = nil
		one.fail("the attack left the flows as the rules began, so their effect is unknown: it has paused, or routers sample after filtering")
	}
}

// failure names neither a store nor an exporter, since customers read it.
func failure(err error) string {
	switch {
	case errors.Is(err, errTooManyRules), errors.Is(err, impact.ErrUnknownRate):
		return err.Error()
	case errors.Is(err, flow.ErrNoFlows):
		return "the flow store has no recent flows"
	default:
		return "the flow store does not answer: its collector may be down"
	}
}

// fail notes why there are no newer samples.
func (r *record) fail(why string) {
	if r.GetSampled() == nil {
		r.Missing = []string{why}
	} else if !slices.Contains(r.GetMissing(), why) {
		r.Missing = append(r.Missing, why)
	}
}

// plotSampled adds the sampled period to the curve.
func (r *record) plotSampled(l *look) {
	c := r.curve()
	c.Estimated = true
	for i, rate := range l.past {
		at := l.pastFrom.Add(time.Duration(i) * traffic.Step)
		passed := rate
		if len(l.acting.Rules.Rules) > 0 && l.acting.Since.Before(at.Add(traffic.Step)) {
			passed = traffic.Unknown // a standing rule
		}
		plot(c, at, at, rate, passed)
	}
	offered := l.Total.Bits
	passed := l.Passing.Bits
	if l.unsure() != "" {
		passed = traffic.Unknown
	}
	if len(l.acting.Rules.Rules) > 0 && !l.BeforeFilter { // the samples may hold only what passes
		offered = max(offered, l.listed.Inbound)
	}
	plot(c, l.From, l.To, offered, passed)
	// Up to the step in which the first rule began, everything passed for a time.
	if since := l.acting.Since; !since.Before(l.From.Truncate(traffic.Step)) && since.Before(l.To) {
		plot(c, l.From, since, offered, offered)
	}
}

// unsure says why samples do not tell what the rules pass; empty: they do.
func (l *look) unsure() string {
	switch {
	case l.acting.Upstream:
		return "what a provider discards is not sampled"
	case l.Redirected > 0:
		return "what the scrubber returns is not measured"
	default:
		return l.listed.Effect.Contradiction
	}
}

// describe replaces the composition and the services.
func (r *record) describe(s *policy.State, l *look) {
	r.Sampled = timestamppb.New(l.To)
	r.Composition = l.Composition
	r.Services = l.Deliveries
	r.Missing = nil
	r.withRules = len(l.acting.Rules.Rules) > 0
	note := func(applies bool, text string) {
		if applies {
			r.Missing = append(r.Missing, text)
		}
	}
	if l.Baseline {
		r.UsualBitsPerSecond = new(l.Usual.Bits)
	}
	if why := l.unsure(); why != "" {
		r.Services = nil
		note(true, "the effect of the rules is unknown: "+why)
	}
	note(!l.Baseline, "the flow store has no flows from before the attack, so the usual traffic and the services are unknown")
	note(l.Baseline && l.Thin, "there are too few samples from before the attack to tell its services")
	note(len(l.Silent) > 0, "an exporter is silent, so some traffic is missing")
	note(l.Gaps > flow.MaxLost, format.Percent(l.Gaps)+" of the flow datagrams were lost")
	if len(r.GetServices()) > 0 && !l.hasCapacity {
		if !r.withRules { // all would read 100 %
			r.Services = nil
		}
		note(true, "no capacity is stated for the targets, so what congestion costs the services is unknown")
	}
	note(!nameRouters(s, r.GetComposition()), "the flow store does not say where the traffic enters")
}

// nameRouters puts the names of routers in place of the addresses of exporters, and reports whether any exporter is listed.
func nameRouters(s *policy.State, composition []*pb.Breakdown) (found bool) {
	names := map[string]string{}
	for router := range s.Routers() {
		names[router.Address.String()] = string(router.Name)
	}
	for _, b := range composition {
		if b.GetDimension() != impact.RouterDimension && b.GetDimension() != impact.InterfaceDimension {
			continue
		}
		found = true
		for _, part := range b.GetParts() {
			address, _, _ := strings.Cut(part.GetValue(), " ")
			if name := names[address]; name != "" {
				part.Value = name + strings.TrimPrefix(part.GetValue(), address)
			}
		}
	}
	return found
}
