package output

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/lib/format"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// maxShownRoutes is the number of withdrawn routes that are listed without -o wide.
const maxShownRoutes = 10

// SpeakerWithdrawn prints the result of draining a speaker, which withdraws all of its routes.
func (p *Printer) SpeakerWithdrawn(r *speakerv1.WithdrawAllResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	s := r.GetSpeaker()
	if r.GetAlready() {
		p.printWrapped(yellow, "%s was already OUT (drained) before this request.", s.GetNode())
	}
	switch n := len(r.GetWithdrawn()); {
	case r.GetComplete() && n == 0:
		p.printWrapped(green, "%s announces nothing; there were no routes to withdraw.", s.GetNode())
	case r.GetComplete():
		p.printWrapped(green, "%s has withdrawn everything: %s.", s.GetNode(), format.Plural(n, "route"))
	default:
		p.printWrapped(red, "%s is withdrawing everything (%s), but some routes are still announced:",
			s.GetNode(), format.Plural(n, "route"))
	}
	p.printListField("withdrawn", r.GetWithdrawn(), maxShownRoutes)
	p.printSpeaker(s)
	if !r.GetComplete() {
		p.printWrapped(red, "Check again with tidegate speaker status. "+
			"If a session still announces routes after a minute, shut it down on the router to remove them.")
	}
	p.warnOtherNodes(s)
	return nil
}

// SpeakerResumed prints the result of resuming a drained speaker.
func (p *Printer) SpeakerResumed(r *speakerv1.ResumeResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	s := r.GetSpeaker()
	if o := r.GetEnded(); o == nil {
		p.Sentence("%s was not OUT (drained): nothing was changed.", s.GetNode())
	} else {
		p.printWrapped(green, "%s advertises the active rules again.", s.GetNode())
		p.printField("was out", p.describeDrainRequest(o))
	}
	p.printSpeaker(s)
	return nil
}

// SpeakerUnquarantined prints the result of releasing a router from a speaker's quarantine, so that
// the speaker dials it again.
func (p *Printer) SpeakerUnquarantined(router string, r *speakerv1.UnquarantineResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	if r.GetKnown() == "" {
		p.Sentence("%s is not quarantined on %s, has no quarantined rules there, and its messages caused no crash: nothing was changed.", router, r.GetSpeaker().GetNode())
	} else {
		p.printWrapped(green, "%s is released: %s connects to it again and sends it all of its rules.", router, r.GetSpeaker().GetNode())
		p.printField("forgotten", r.GetKnown())
	}
	p.printSpeaker(r.GetSpeaker())
	return nil
}

// SpeakerStatus prints the state and the BGP sessions of one node's speaker.
func (p *Printer) SpeakerStatus(r *speakerv1.StatusResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printField("node", r.GetSpeaker().GetNode())
	p.printSpeaker(r.GetSpeaker())
	if r.GetSpeaker().GetOut() != nil {
		p.warnOtherNodes(r.GetSpeaker())
	}
	return nil
}

// printSpeaker prints whether the speaker is drained or has a valid lease, and a table of its
// sessions.
func (p *Printer) printSpeaker(s *speakerv1.Speaker) {
	switch o := s.GetOut(); {
	case o != nil:
		p.printStyledField("OUT", cell{p.describeDrainRequest(o), red})
		p.printStyledField("trouble", cell{o.GetTrouble(), red})
		until := "tidegate speaker resume is run on this node"
		if o.GetTrouble() == "" {
			until += "; a restart does not end it"
		}
		p.printField("until", until)
	case s.GetRevision() == 0:
		p.printStyledField("state", cell{"no contact with a leader since startup, so no BGP sessions are opened", yellow})
	case s.GetLeaseRemaining().AsDuration() <= 0:
		p.printStyledField("state", cell{"the lease has expired: nothing is announced until the node has contact with a leader again", red})
	default:
		p.printField("state",
			"advertises the active rules; without contact with a leader, it stops in "+formatProtoDuration(s.GetLeaseRemaining()))
	}
	p.Sentence("")
	t := &table{
		head: []string{"ROUTER", "ADDRESS", "CARRIES", "STATE", "ANNOUNCED", "WANTED"}, emptyText: "No sessions.",
		optional: []string{"CARRIES", "ADDRESS"},
	}
	for _, c := range s.GetSessions() {
		state := cell{c.GetState(), yellow}
		if c.GetState() == "established" {
			state.style = green
		}
		announced := cell{text: fmt.Sprint(c.GetAnnounced())}
		if s.GetOut() != nil {
			announced.style = green
			if c.GetAnnounced() > 0 {
				announced.style = red
			}
		}
		t.add(cell{text: c.GetRouter()}, cell{text: c.GetAddress()}, cell{text: c.GetCarries()}, state, announced, cell{text: fmt.Sprint(c.GetWanted())})
	}
	p.printTable(t)
	for _, c := range s.GetSessions() {
		if c.GetDetail() != "" {
			p.printWrapped(yellow, "%s: %s.", c.GetRouter(), c.GetDetail())
		}
	}
}

// describeDrainRequest returns a clause that states who drained a speaker, when and why.
func (p *Printer) describeDrainRequest(o *speakerv1.Out) string {
	if o.GetBy() == "" {
		return o.GetReason()
	}
	return fmt.Sprintf("by %s, %s (%s ago): %s", o.GetBy(), p.formatTime(o.GetSince()), p.formatAge(o.GetSince()), o.GetReason())
}

// warnOtherNodes warns that the other nodes did not receive the drain request and may still
// announce rules. It prints the command to run on each of them.
func (p *Printer) warnOtherNodes(s *speakerv1.Speaker) {
	if len(s.GetOthers()) == 0 {
		return
	}
	p.Sentence("")
	p.printWrapped(red, "The other nodes did not get this request, and still announce unless they are OUT too. "+
		"A router removes a rule only when every node has withdrawn it. Run this on each node, with its own config file or socket:")
	for _, o := range s.GetOthers() {
		p.Sentence("  %s (%s)", o.GetNode(), o.GetApiAddress())
		if c := o.GetCommand(); c != "" {
			p.Sentence("    %s", c) // Do not wrap the command, so that it can be copied.
		}
	}
}
