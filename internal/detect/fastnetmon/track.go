package fastnetmon

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// applyCall updates the victim's attacks for a call, and returns the start and update signals to
// send. Each FlowSpec rule is a separate attack, and so is each vector of a ban.
func (n *Notifier) applyCall(m *victimState, c Call, r AttackDetails) []*pb.Signal {
	if c.Action == Unban {
		m.unban(r)
		return nil
	}
	if c.Action == Ban {
		m.queueEnds(belongsToBan)
	}
	if r.Status && slices.ContainsFunc(m.Active, belongsToBan) && !slices.ContainsFunc(m.Active, func(a Attack) bool { return a.Block == r.Block }) {
		r.Block = "" // The status update is for the ban, so the unban must end its rules too.
	}
	var out []*pb.Signal
	switch {
	case len(r.Rules) > 0:
		for _, rule := range r.Rules {
			i := slices.IndexFunc(m.Active, func(a Attack) bool { return a.Rule == rule.String() && a.Block == r.Block })
			out = append(out, n.assignToAttack(m, i, Attack{Block: r.Block, Rule: rule.String()}, r.signalForRule(c, rule, 1/float64(len(r.Rules)))))
		}
	case r.Block != "" && len(r.Skipped) > 0:
		// All of FastNetMon's rules were skipped. Report the vector "unknown", because a specific
		// vector would match more traffic than those rules do.
		out = append(out, n.assignToAttack(m, -1, Attack{Block: r.Block}, r.newSignal(c, "unknown", 1)))
	case c.Action == Details && r.Block == "" && m.hasOnlyRules():
		// A status update renews the rules.
		for i, a := range m.Active {
			if rule, err := flowspec.ParseMatch(a.Rule); err == nil {
				out = append(out, n.assignToAttack(m, i, a, r.signalForRule(c, rule, 1/float64(len(m.Active)))))
			}
		}
	default:
		out = VectorSignals(c, r, n.Renamed)
		n.assignVectorSignals(m, r.Block, out)
	}
	return out
}

// assignVectorSignals assigns the signals to the stored attacks of a ban or partial block. An
// attack whose vector is no longer reported is reused for a new vector, so that an initial guess at
// the vector is replaced without a hold-down time. If no new vector needs that attack, its end is
// queued.
func (n *Notifier) assignVectorSignals(m *victimState, block string, signals []*pb.Signal) {
	inBlock := func(a Attack) bool { return a.Block == block && a.Rule == "" }
	gone := func(a Attack) bool {
		return inBlock(a) && !slices.ContainsFunc(signals, func(s *pb.Signal) bool { return s.GetVector() == a.Vector })
	}
	for _, s := range signals {
		i := slices.IndexFunc(m.Active, func(a Attack) bool { return inBlock(a) && a.Vector == s.GetVector() })
		if i < 0 {
			i = slices.IndexFunc(m.Active, gone)
		}
		n.assignToAttack(m, i, Attack{Block: block}, s)
	}
	m.queueEnds(gone)
}

// assignToAttack sets the attack ID, sequence number and kind of s, and returns s. If i is not
// negative, s becomes an update of m.Active[i]. Otherwise the argument fresh is appended to
// m.Active as a new attack, and s becomes its start signal.
func (n *Notifier) assignToAttack(m *victimState, i int, fresh Attack, s *pb.Signal) *pb.Signal {
	s.Kind = pb.SignalKind_SIGNAL_KIND_UPDATE
	if i < 0 {
		i = len(m.Active)
		s.Kind = pb.SignalKind_SIGNAL_KIND_START
		fresh.ID = fmt.Sprintf("%s%s-%d", attack.BanPrefix, m.Victim, n.Now().UnixNano())
		if i > 0 {
			fresh.ID += fmt.Sprint("-", i)
		}
		m.Active = append(m.Active, fresh)
	}
	a := &m.Active[i]
	a.Seq++
	a.Vector = s.GetVector()
	s.AttackId = a.ID
	s.Seq = a.Seq
	s.Drill = n.Drill
	s.DetectedAt = timestamppb.New(n.Now())
	return s
}

func belongsToBan(a Attack) bool { return a.Block == "" }

// hasOnlyRules reports whether there are active attacks and each of them is a FlowSpec rule.
func (m *victimState) hasOnlyRules() bool {
	return len(m.Active) > 0 && !slices.ContainsFunc(m.Active, func(a Attack) bool { return a.Rule == "" })
}

// unban queues the end of the attacks that an unban or partial_unblock refers to. It tries several
// selections, the most specific first, and uses the first one that matches an attack.
func (m *victimState) unban(r AttackDetails) {
	named := func(a Attack) bool {
		return slices.ContainsFunc(r.Rules, func(rule flowspec.Match) bool { return rule.String() == a.Rule })
	}
	for _, selects := range []func(Attack) bool{
		func(a Attack) bool {
			if a.Block != r.Block {
				return false
			}
			listsNoRules := len(r.Rules)+len(r.Skipped) == 0
			endsRegardlessOfRules := belongsToBan(a) || a.Rule == "" || listsNoRules
			return endsRegardlessOfRules || named(a)
		},
		named,
		// Older versions stored neither the block nor the vector.
		func(a Attack) bool { return r.Block == "" || a.Vector == "" },
	} {
		if slices.ContainsFunc(m.Active, selects) {
			m.queueEnds(selects)
			return
		}
	}
}

// queueEnds moves the attacks for which selects returns true from m.Active to m.Ending, the list of
// attacks that need an end signal.
func (m *victimState) queueEnds(selects func(Attack) bool) {
	for _, a := range m.Active {
		if selects(a) {
			m.Ending = append(m.Ending, Attack{ID: a.ID, Seq: a.Seq + 1})
		}
	}
	m.Active = slices.DeleteFunc(m.Active, selects)
}
