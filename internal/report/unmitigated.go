package report

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Unmitigated is an attack that had no mitigation.
type Unmitigated struct {
	// Customer is the customer's name. It is empty if the targets belong to no customer.
	Customer string     `json:"customer"`
	Vector   string     `json:"vector,omitempty"`
	Targets  []string   `json:"targets"`
	Began    time.Time  `json:"began"`
	Ended    *time.Time `json:"ended,omitempty"`      // nil while ongoing
	Peak     *float64   `json:"peak_bits_per_second"` // nil if unknown
	// Doubtful is true if the traffic may have been legitimate.
	Doubtful bool `json:"doubtful,omitempty"`
	// Why explains why there was no mitigation. It is omitted from a customer's version.
	Why string `json:"why,omitempty"`
	// Rules lists the matches that would have been discarded outside observe mode. It is omitted
	// from a customer's version.
	Rules  []string `json:"rules,omitempty"`
	Attack *Attack  `json:"attack,omitempty"` // set only for the newest attacks
}

// Label returns a name that distinguishes the attack's tables from other tables for screen readers.
func (u Unmitigated) Label() string {
	return u.Targets[0] + " at " + u.Began.UTC().Format(time.DateTime)
}

// addUnmitigated adds the attacks of the period that had no mitigation to r, oldest first. It omits
// harmless surges, attacks that r.LinkAttacks already lists, and traffic that was declared
// legitimate. c is the customer if q selects a customer's version.
func (api API) addUnmitigated(ctx context.Context, r *Report, q Query, c Customer, pause time.Duration) error {
	req := &pb.ListAttacksRequest{Customer: q.Customer, Limit: 1, Since: timestamppb.New(q.Since), HideHarmless: true}
	if !q.Until.IsZero() {
		req.Until = timestamppb.New(q.Until)
	}
	list, err := api.Traffic.ListAttacks(ctx, req)
	if status.Code(err) == codes.NotFound {
		// The customer was deleted.
		return nil
	}
	if err != nil {
		return err
	}
	for _, missing := range list.GetMissing() {
		if r.Overview != nil && !slices.Contains(r.Overview.Missing, missing) {
			r.Overview.Missing = append(r.Overview.Missing, "in the details of attacks without a rule, "+missing)
		}
	}
	var out []Unmitigated
	for _, s := range list.GetRecorded() {
		if q.Customer != "" {
			s = c.view().FilterSummary(s)
		}
		a := s.GetAttack()
		one := unmitigatedOf(s)
		if q.Customer != "" {
			one.Why = "" // It would mostly advise asking the operator.
		}
		toldElsewhere := len(a.GetMitigations()) > 0 || slices.ContainsFunc(r.LinkAttacks, one.matchesLinkAttack(a.GetLink())) || a.GetWhyCode() == string(reason.Excepted)
		if toldElsewhere || len(one.Targets) == 0 || q.hasEndedAt(one.Began) {
			continue
		}
		if len(out) < maxWithComposition {
			whole, err := api.fetchSummary(ctx, a, pause)
			if err != nil {
				return err
			}
			if q.Customer != "" {
				whole = c.view().FilterSummary(whole)
			}
			one.Attack = attackOf(whole)
		}
		out = append(out, one)
	}
	slices.Reverse(out)
	r.Unmitigated = out
	return nil
}

func unmitigatedOf(s *pb.AttackSummary) Unmitigated {
	a := s.GetAttack()
	out := Unmitigated{
		Customer: cmp.Or(a.GetCustomerName(), a.GetCustomer()), Vector: attack.Vector(a.GetVector()).Words(), Targets: slices.Clone(a.GetTargets()),
		Began: a.GetFirstReported().AsTime(), Doubtful: a.GetDoubtful(), Why: format.WithoutOptions(a.GetWhy()), Rules: a.GetSignatures(),
	}
	if s.GetEnded() != nil {
		out.Ended = new(s.GetEnded().AsTime())
	}
	if a.GetPeakBitsPerSecond() > 0 {
		out.Peak = new(a.GetPeakBitsPerSecond())
	}
	return out
}

// fetchSummary waits for the given pause, and then fetches the full summary of a recorded attack.
// It returns nil if the node finds no attack, or a different one, on the attack's first target.
func (api API) fetchSummary(ctx context.Context, a *pb.Attack, pause time.Duration) (*pb.AttackSummary, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(pause):
	}
	r, err := api.Traffic.GetAttack(ctx, &pb.GetAttackRequest{Customer: a.GetCustomer(), Target: a.GetTargets()[0], At: a.GetFirstReported()})
	if err != nil && status.Code(err) != codes.NotFound {
		return nil, err
	}
	if !r.GetSummary().GetAttack().GetFirstReported().AsTime().Equal(a.GetFirstReported().AsTime()) {
		return nil, nil
	}
	return r.GetSummary(), nil
}

// matchesLinkAttack returns a function that reports whether a LinkAttack is the same attack as u on
// the given link. It compares days, because the link ledger has one attack per link and day. The
// ledger has no entry for an attack that was only observed.
func (u Unmitigated) matchesLinkAttack(link string) func(LinkAttack) bool {
	return func(row LinkAttack) bool {
		return row.Link == link && row.Began.UTC().Format(time.DateOnly) == u.Began.UTC().Format(time.DateOnly)
	}
}
