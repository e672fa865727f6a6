package convert

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// parsePolicyAction converts the action of a policy. The action may be omitted if the policy has
// escalation steps, or requires the detector to propose the rules. A document with both an action
// and steps is rejected later, by package policy.
func (v *Violations) parsePolicyAction(in *pb.Policy) attack.Action {
	statedElsewhere := len(in.GetLadder()) > 0 || in.GetRequire() == string(inventory.RequireProposal)
	if in.GetAction() == nil && statedElsewhere {
		return attack.Action{}
	}
	return v.parseAction(in.GetAction())
}

// parseSteps converts the escalation steps (the ladder) of a policy.
func (v *Violations) parseSteps(in []*pb.Step) []inventory.Step {
	if v.rejectIfTooMany("ladder", len(in), inventory.MaxSteps) {
		return nil
	}
	var out []inventory.Step
	for i, s := range in {
		at := &Violations{document: v.document, Prefix: v.Prefix + indexedField("ladder", i) + "."}
		step := inventory.Step{Action: at.parseAction(s.GetAction()), After: at.durationOrZero("after", s.GetAfter()), MinConfidence: s.GetMinConfidence(), Mode: parseMode(s.GetMode())}
		v.List = append(v.List, at.List...)
		out = append(out, step)
	}
	return out
}

// durationOrZero is like Duration for an optional field, but also accepts an explicit zero.
func (v *Violations) durationOrZero(field string, d *durationpb.Duration) time.Duration {
	if d == nil || d.CheckValid() == nil && d.AsDuration() == 0 {
		return 0
	}
	return v.ParseDuration(field, d, false)
}

// parseDeescalation converts a policy's "relax" setting, which controls de-escalation. "never" is the
// default, and is stored like an omitted value.
func parseDeescalation(s string) inventory.Relax {
	if s == "never" {
		return inventory.RelaxNever
	}
	return inventory.Relax(s)
}

func stepsProto(in []inventory.Step) []*pb.Step {
	var out []*pb.Step
	for _, s := range in {
		step := &pb.Step{Action: ActionProto(s.Action), MinConfidence: s.MinConfidence, Mode: string(s.Mode)}
		if s.After != 0 {
			step.After = DurationProto(s.After)
		}
		out = append(out, step)
	}
	return out
}

// setLifecycleFields copies the escalation state, the timers and the event history of a mitigation
// to its API message.
func setLifecycleFields(out *pb.Mitigation, s *policy.State, m *record.Mitigation) {
	out.Ladder = stepsProto(m.Ladder)
	if len(m.Ladder) > 0 {
		out.Step, out.StepSince = uint32(m.Step)+1, TimeProto(m.StepSince)
	}
	next, refused := decide.NextStep(m, s)
	out.NextStep = TimeProto(next)
	out.BlockedCode = string(refused.Code)
	out.Blocked = refused.Text
	if !next.IsZero() {
		out.Next = uint32(m.Next())
	}
	out.Pulses = uint32(m.Pulses)
	if m.Quiet > 0 {
		out.QuietTime = DurationProto(m.QuietTime())
	}
	if m.Phase == record.Ending {
		out.EndsAt = TimeProto(m.EndsAt)
	}
	if until, ok := m.HeldUntil(); ok {
		out.HeldUntil = TimeProto(until)
	}
	out.History = historyProto(m)
}

// historyProto returns the events of m in chronological order, including its start and, if it has
// ended, its end.
func historyProto(m *record.Mitigation) []*pb.Event {
	out := []*pb.Event{{
		At: TimeProto(m.Created), What: firstEventKind(m), By: string(m.By), Code: string(m.Reason.Code), Text: firstEventText(m),
	}}
	for _, ev := range m.History {
		out = append(out, &pb.Event{
			At: TimeProto(ev.At), Index: uint64(ev.Index), What: string(ev.What), By: string(ev.By), Code: string(ev.Code),
			Text: display.RoundRatesUnlessQuoted(string(ev.By), ev.Text),
		})
	}
	if m.Phase == record.Over {
		out = append(out, &pb.Event{
			At: TimeProto(m.EndedAt), Index: uint64(m.Changed), What: "ended", By: string(m.EndedBy), Code: string(m.End),
			Text: display.RoundRatesUnlessQuoted(string(m.EndedBy), m.EndNote),
		})
	}
	return out
}

// firstEventKind returns the kind of a mitigation's first event: "requested" if it initially
// awaited approval, and "started" otherwise.
func firstEventKind(m *record.Mitigation) string {
	if len(m.History) > 0 && m.History[0].What == record.EventAsked && m.History[0].At.Equal(m.Created) {
		return "requested"
	}
	return "started"
}

// parseMode converts the mode of a policy or step. "auto" is the default, and is stored like an
// omitted value. Package policy validates other values.
func parseMode(s string) inventory.Mode {
	if s == modeAuto {
		return inventory.ModeAuto
	}
	return inventory.Mode(s)
}

// firstEventText returns a one-line description of a mitigation's initial action and its reason.
func firstEventText(m *record.Mitigation) string {
	action := m.Action
	if len(m.Ladder) > 0 {
		action = m.Ladder[0].Action
	} else if m.Diversion.Scrubber != "" {
		// The mitigation may have fallen back to another action since it started.
		action = attack.Scrub(m.Diversion.Scrubber)
	}
	// The lifetime is omitted, because it may have been extended since the start.
	text := action.String()
	if len(m.Ladder) > 0 {
		text = fmt.Sprintf("step 1 of %d, %s", len(m.Ladder), text)
	}
	if m.Reason.Text != "" {
		text += ": " + display.RoundRatesUnlessQuoted(string(m.By), m.Reason.Text)
	}
	return text
}
