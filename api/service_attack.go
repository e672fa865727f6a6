package api

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxEarlierAttacks is the maximum number of earlier attacks that GetAttack lists. That many
// hyperlinks fit on one line of a web page.
const maxEarlierAttacks = 10

// GetAttack returns one attack from this node's records.
func (s *trafficService) GetAttack(ctx context.Context, req *pb.GetAttackRequest) (*pb.GetAttackResponse, error) {
	st := s.ctrl.State()
	f, err := attackFilter(st, req)
	if err != nil {
		return nil, err
	}
	out := s.latestRecordedAttack(f)
	out.Read = s.readInfo(st)
	over := out.GetSummary() == nil || out.GetSummary().GetEnded() != nil && f.Until.IsZero()
	for _, row := range s.deps.Traffic.MergedAttacks(st, "", s.deps.Now()) {
		if over && filterSelectsAttack(f, st, &row) {
			out = &pb.GetAttackResponse{Read: out.GetRead(), Summary: &pb.AttackSummary{
				Attack: s.deps.Traffic.ListedAttack(st, &row),
				Missing: []string{"the attack's traffic is not recorded yet: it has just begun, " +
					"or too many other attacks have higher priority"},
			}}
		}
		a := out.GetSummary().GetAttack()
		if out.GetSummary().GetEnded() == nil && a.GetSource() == row.Source && slices.Contains(a.GetAttackIds(), row.ID) {
			addPreparedRules(a, st, &row)
			s.addCircuitRequests(ctx, a)
			break
		}
	}
	if out.GetSummary() == nil {
		return nil, s.notRecordedError("an attack for " + req.GetTarget() + req.GetMitigation())
	}
	out.Missing = s.deps.History.IncompleteReasons(out.GetSummary().GetAttack().GetFirstReported().AsTime())
	out.Summary.Actions = mitigationActionsForAttack(st, out.GetSummary())
	incident.SetDisplayedEnd(out.GetSummary())
	return out, nil
}

// filterSelectsAttack reports whether f selects the current attack in row. It checks the customer
// and targets before the expensive conversion of the attack, because there may be 20,000 attacks.
func filterSelectsAttack(f history.Filter, st *policy.State, row *incident.MergedAttack) bool {
	candidate := string(row.Customer) == f.Customer || slices.ContainsFunc(row.Targets, f.Target.Overlaps)
	return candidate && f.SelectsAttack(&pb.AttackSummary{Attack: row.Proto(st)})
}

// latestRecordedAttack returns the latest recorded attack that f selects, together with its
// incident. If f has no end time, ongoing attacks take precedence, and among them the most urgent.
func (s *trafficService) latestRecordedAttack(f history.Filter) *pb.GetAttackResponse {
	out := &pb.GetAttackResponse{}
	var found []*pb.AttackSummary
	incidents := map[*pb.AttackSummary]*pb.Incident{}
	for summary, in := range s.deps.History.Attacks(s.deps.History.List(f, 1+maxEarlierAttacks), f) {
		found = append(found, summary)
		incidents[summary] = in
	}
	if len(found) == 0 {
		return out
	}
	slices.SortStableFunc(found, compareLatestFirst)
	if f.Until.IsZero() {
		found = found[indexOfMostUrgent(found):]
	}
	out.Summary = found[0]
	for _, one := range found[1:min(len(found), 1+maxEarlierAttacks)] {
		out.Earlier = append(out.Earlier, one.GetAttack().GetFirstReported())
	}
	out.Incident = incident.ForDisplay(incidents[found[0]])
	if a := out.GetSummary().GetAttack(); a != nil {
		a.Mark = incident.FalseAlarmMark(out.GetIncident())
	}
	for i, one := range out.GetIncident().GetAttacks() {
		out.Incident.Attacks[i] = attackSummaryForList(one)
	}
	return out
}

// indexOfMostUrgent returns the index of the first ongoing attack that needs a person, or else that
// of the first ongoing attack, or else 0.
func indexOfMostUrgent(attacks []*pb.AttackSummary) int {
	isOngoing := func(s *pb.AttackSummary) bool { return s.GetEnded() == nil }
	needsPerson := func(s *pb.AttackSummary) bool { return isOngoing(s) && s.GetAttack().GetStatus() == incident.NeedsYou }
	return max(slices.IndexFunc(attacks, needsPerson), slices.IndexFunc(attacks, isOngoing), 0)
}

// compareLatestFirst orders attacks by their first report, latest first. For equal times, an attack
// sorts before the harmless surge from which it developed.
func compareLatestFirst(a, b *pb.AttackSummary) int {
	order := b.GetAttack().GetFirstReported().AsTime().Compare(a.GetAttack().GetFirstReported().AsTime())
	switch {
	case order != 0 || a.GetAttack().GetHarmless() == b.GetAttack().GetHarmless():
		return order
	case a.GetAttack().GetHarmless():
		return 1
	default:
		return -1
	}
}

// attackSummaryForList returns a shortened copy of s, without traffic data, estimates or the rules
// prepared for an operator.
func attackSummaryForList(s *pb.AttackSummary) *pb.AttackSummary {
	a := proto.CloneOf(cmp.Or(s.GetAttack(), &pb.Attack{}))
	a.Effect = nil
	a.Assessment = nil
	a.Proposal = nil
	a.Prepared = nil
	a.StartCommands = nil
	a.ProviderRequest = ""
	return &pb.AttackSummary{Attack: a, Ended: s.GetEnded()}
}

// attackFilter validates req and returns the history filter for the requested attack.
func attackFilter(st *policy.State, req *pb.GetAttackRequest) (history.Filter, error) {
	v := &convert.Violations{}
	f := history.Filter{Customer: req.GetCustomer()}
	if (req.GetTarget() == "") == (req.GetMitigation() == "") {
		v.Add("target", "exactly one of target and mitigation is required", "name an address, a prefix, or a mitigation such as M17")
	} else {
		f.Target = optionalTarget(v, req.GetTarget())
	}
	if req.GetAt() != nil {
		f.Until = req.GetAt().AsTime().Truncate(time.Second).Add(time.Second)
	}
	_, mitigation, err := parseTrafficSelector(v, st, req)
	return narrowToMitigation(f, st, mitigation), err
}

// clockSlack is the allowed clock skew between the leader, which timestamps a mitigation, and the
// node that recorded its attack.
const clockSlack = 2 * time.Second

// narrowToMitigation restricts f to the mitigation with the given ID, if it exists. It also
// excludes the time before the mitigation was created, because older records may use the same ID
// after a backup was restored.
func narrowToMitigation(f history.Filter, st *policy.State, id record.MitigationID) history.Filter {
	if m, ok := st.Mitigation(id); ok {
		f.Mitigation = convert.FormatID(id)
		f.Customer = cmp.Or(f.Customer, string(m.Customer))
		if created := m.Created.Add(-clockSlack); created.After(f.Since) {
			f.Since = created
		}
	}
	return f
}

// recordedMitigation returns the mitigation that an incident record refers to. It returns nil if
// the mitigation is no longer stored, or if its ID was reused after a backup was restored.
func recordedMitigation(st *policy.State, id, customer string, ended *timestamppb.Timestamp) *record.Mitigation {
	m, ok := st.Mitigation((&convert.Violations{}).ParseMitigationID("mitigation", id))
	if !ok {
		return nil
	}
	// After a backup was restored, the ID may belong to a different mitigation.
	otherCustomer := string(m.Customer) != customer
	createdAfterEnd := ended != nil && m.Created.Sub(ended.AsTime()) > clockSlack
	if otherCustomer || createdAfterEnd {
		return nil
	}
	return m
}

// mitigationActionsForAttack returns, in chronological order, the events that requested, started,
// changed or ended the mitigations of an attack.
func mitigationActionsForAttack(st *policy.State, s *pb.AttackSummary) []*pb.AttackAction {
	var out []*pb.AttackAction
	for _, id := range s.GetAttack().GetMitigations() {
		m := recordedMitigation(st, id, s.GetAttack().GetCustomer(), s.GetEnded())
		if m == nil {
			continue
		}
		for _, e := range convert.MitigationProto(st, m).GetHistory() {
			if isAttackAction(record.EventKind(e.GetWhat())) {
				out = append(out, &pb.AttackAction{At: e.GetAt(), Mitigation: id, What: e.GetWhat()})
			}
		}
	}
	slices.SortStableFunc(out, func(x, y *pb.AttackAction) int { return x.GetAt().AsTime().Compare(y.GetAt().AsTime()) })
	return out
}

// isAttackAction reports whether an event requested, started, changed or ended a mitigation's rules.
func isAttackAction(kind record.EventKind) bool {
	switch kind {
	case "requested", "started", "ended": // The API derives these events from the mitigation's fields.
		return true
	case record.EventApproved, record.EventEscalated, record.EventRelaxed, record.EventNarrowed, record.EventRevised:
		return true
	default:
		return false
	}
}
