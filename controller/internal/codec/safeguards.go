package codec

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// This file converts the safeguards that limit policies and detectors, and the freezes and
// quarantines that suspend them.

func (c *codec) unpackWidths(w *raftv1.Widths) inventory.Widths {
	return inventory.Widths{IPv4: convertInt[uint8](c, w.GetIpv4()), IPv6: convertInt[uint8](c, w.GetIpv6())}
}

func (c *codec) unpackWidestByAction(w *raftv1.WidestByAction) inventory.WidestByAction {
	return inventory.WidestByAction{
		Discard: c.unpackWidths(w.GetDiscard()), Rate: c.unpackWidths(w.GetRate()), Redirect: c.unpackWidths(w.GetRedirect()), RTBH: c.unpackWidths(w.GetRtbh()), Mark: c.unpackWidths(w.GetMark()),
	}
}

func unpackConfidence(f *raftv1.ConfidenceByAction) inventory.ConfidenceByAction {
	return inventory.ConfidenceByAction{Discard: f.GetDiscard(), Rate: f.GetRate(), Redirect: f.GetRedirect(), RTBH: f.GetRtbh(), Mark: f.GetMark()}
}

func (c *codec) unpackThresholds(q *raftv1.QuarantineThresholds) inventory.QuarantineThresholds {
	return inventory.QuarantineThresholds{
		WrongTargets: convertInt[int](c, q.GetWrongTargets()), SeqConflicts: convertInt[int](c, q.GetSeqConflicts()),
		TooFastMinutes: convertInt[int](c, q.GetTooFastMinutes()), Duration: c.unpackDuration(q.GetDuration()),
	}
}

// packFreezeOrQuarantine converts a change that starts or ends a freeze or a detector's quarantine
// to its protobuf form. It returns nil for any other change.
func packFreezeOrQuarantine(ch policy.Change) *raftv1.Change {
	switch ch := ch.(type) {
	case *policy.PutFreeze:
		f := &ch.Freeze
		return &raftv1.Change{Change: &raftv1.Change_PutFreeze{PutFreeze: &raftv1.PutFreeze{
			Freeze: &raftv1.Freeze{By: string(f.By), Reason: f.Reason, Since: packTime(f.Since), Until: packTime(f.Until)},
		}}}
	case *policy.EndFreeze:
		return &raftv1.Change{Change: &raftv1.Change_EndFreeze{EndFreeze: &raftv1.EndFreeze{}}}
	case *policy.PutQuarantine:
		q := &ch.Quarantine
		return &raftv1.Change{Change: &raftv1.Change_PutQuarantine{PutQuarantine: &raftv1.PutQuarantine{Quarantine: &raftv1.Quarantine{
			Source: q.Source, By: string(q.By), Reason: q.Reason, Since: packTime(q.Since), Until: packTime(q.Until), Automatic: q.Automatic,
		}}}}
	case *policy.EndQuarantine:
		return &raftv1.Change{Change: &raftv1.Change_EndQuarantine{EndQuarantine: &raftv1.EndQuarantine{Source: ch.Source}}}
	}
	return nil
}

// unpackFreezeOrQuarantine converts a change that starts or ends a freeze or a detector's
// quarantine from its protobuf form. It returns nil for any other change.
func (c *codec) unpackFreezeOrQuarantine(ch *raftv1.Change) policy.Change {
	switch ch := ch.GetChange().(type) {
	case *raftv1.Change_PutFreeze:
		f := ch.PutFreeze.GetFreeze()
		return &policy.PutFreeze{Freeze: record.Freeze{
			By: record.Principal(f.GetBy()), Reason: f.GetReason(), Since: c.unpackTime(f.GetSince()), Until: c.unpackTime(f.GetUntil()),
		}}
	case *raftv1.Change_EndFreeze:
		return &policy.EndFreeze{}
	case *raftv1.Change_PutQuarantine:
		q := ch.PutQuarantine.GetQuarantine()
		return &policy.PutQuarantine{Quarantine: record.Quarantine{
			Source: q.GetSource(), By: record.Principal(q.GetBy()), Reason: q.GetReason(), Since: c.unpackTime(q.GetSince()), Until: c.unpackTime(q.GetUntil()),
			Automatic: q.GetAutomatic(),
		}}
	case *raftv1.Change_EndQuarantine:
		return &policy.EndQuarantine{Source: ch.EndQuarantine.GetSource()}
	}
	return nil
}
