package codec

import (
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

func (c *codec) packStep(s inventory.Step) *raftv1.Step {
	return &raftv1.Step{Action: c.packAction(s.Action), After: packDuration(s.After), MinConfidence: s.MinConfidence, Mode: string(s.Mode)}
}

func (c *codec) unpackStep(s *raftv1.Step) inventory.Step {
	return inventory.Step{
		Action: c.unpackAction(s.GetAction()), After: c.unpackDuration(s.GetAfter()), MinConfidence: s.GetMinConfidence(), Mode: inventory.Mode(s.GetMode()),
	}
}

func packEvent(ev record.Event) *raftv1.Event {
	return &raftv1.Event{
		At: packTime(ev.At), Index: uint64(ev.Index), What: string(ev.What), By: string(ev.By),
		Reason: packReason(reason.Reason{Code: ev.Code, Text: ev.Text}),
	}
}

func (c *codec) unpackEvent(ev *raftv1.Event) record.Event {
	r := unpackReason(ev.GetReason())
	return record.Event{
		At: c.unpackTime(ev.GetAt()), Index: record.Index(ev.GetIndex()), What: record.EventKind(ev.GetWhat()), By: record.Principal(ev.GetBy()),
		Code: r.Code, Text: r.Text,
	}
}

// packOptionalReason converts a reason to its protobuf form. Unlike packReason, it returns nil for
// the zero reason.
func packOptionalReason(r reason.Reason) *raftv1.Reason {
	if r == (reason.Reason{}) {
		return nil
	}
	return packReason(r)
}
