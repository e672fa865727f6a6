package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/linkusage"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func linkUseProto(s links.Stage) pb.LinkUse {
	switch s {
	case links.StageUnknown:
		return pb.LinkUse_LINK_USE_UNKNOWN
	case links.StageSending:
		return pb.LinkUse_LINK_USE_SENDING
	case links.StageAgreed:
		return pb.LinkUse_LINK_USE_AGREED
	case links.StageClean:
		return pb.LinkUse_LINK_USE_CLEAN
	case links.StageFiltered:
		return pb.LinkUse_LINK_USE_FILTERED
	}
	return pb.LinkUse_LINK_USE_UNSPECIFIED
}

func linkRecordProto(st *policy.State, l *record.Link) *pb.LinkRecord {
	f := &l.Finding
	out := &pb.LinkRecord{
		Prefix: l.Prefix.String(), Customer: string(l.Customer.ID), CustomerName: l.Customer.Name, Pe: l.Document.PE, Interface: l.Document.Interface, Block: l.Block,
		Use: linkUseProto(l.Stage), Since: l.Since.String(), LastSent: f.Last.Day.String(), BitsPerSecond: float64(f.Last.Bytes) * 8 / (24 * time.Hour).Seconds(),
		Agreed: l.Plan.Deadline.String(), CleanDays: uint32(f.CleanDays), Note: linkNote(st, l), Owner: l.Plan.Owner, Due: st.LinkBlock(l.Block).Due.String(),
		RateBasis:      f.Last.Basis,
		SinceOrEarlier: l.Stage != links.StageFiltered && st.Ledger().MayHaveBegunEarlier(l.Record, *f),
		UnsentLetter:   unsentLetterStatus(st, l.Customer.ID),
	}
	if l.Record != nil {
		out.Services = l.Record.Services
	}
	for rec := range st.LinkAttacks(l.Customer.ID) {
		if a := rec.Attack; a.Link == l.Prefix {
			one := &pb.LinkAttack{Day: rec.Day.String(), Began: timestamppb.New(a.Began), Vector: a.Vector}
			if a.BitsPerSecond > 0 {
				one.PeakBitsPerSecond = new(float64(a.BitsPerSecond))
			}
			out.Attacks = append(out.Attacks, one)
		}
	}
	var last links.Letter
	for letter := range st.Letters(l.Customer.ID) {
		if letter.Failed != "" || !letter.Queued.IsZero() {
			continue
		}
		if letter.Day != last.Day || letter.Kind != last.Kind {
			// Entries with the same day and kind are copies of one email to several addresses.
			out.Letters++
		}
		last = *letter
		out.LastLetter = timestamppb.New(letter.Day.Time())
	}
	return out
}

// unsentLetterStatus returns "queued" if an email to the customer is waiting to be sent, "failed" if
// the emails of the latest day reached none of its addresses, and otherwise "".
func unsentLetterStatus(st *policy.State, customer inventory.CustomerID) string {
	var lastSent, lastFailed links.Day
	for letter := range st.Letters(customer) {
		switch {
		case !letter.Queued.IsZero():
			return "queued"
		case letter.Failed != "":
			lastFailed = letter.Day
		default:
			lastSent = letter.Day
		}
	}
	if lastFailed > lastSent {
		return "failed"
	}
	return ""
}

// linkNote returns a remark on a link's usage record, or "" if there is none. The remark explains,
// for example, why recent usage is unknown, or how much traffic an apparently unused link could
// have sent undetected.
func linkNote(st *policy.State, l *record.Link) string {
	switch {
	case l.Record != nil && l.Record.Gone != 0:
		return fmt.Sprintf("the link has not been in the inventory since %s", l.Record.Gone)
	case l.Finding.Stage == links.StageSending && l.Finding.Last.Basis == links.Unscaled:
		return "the rate is a lower bound: the link's router does not export its sampling rate"
	case l.Finding.Stage == links.StageSending && l.Finding.Last.Basis == links.Inbound:
		return "the rate is that of inbound traffic: the link's outbound traffic is not sampled"
	case l.Finding.Why != "":
		return describeUnknownUsage(l.Finding.Why)
	case l.Finding.Stage == links.StageUnknown && l.Finding.CleanDays == 0:
		return "there is no complete day of flow records for the link yet"
	case l.Finding.Stage == links.StageUnknown && l.Finding.CleanDays < links.CleanDays:
		return fmt.Sprintf("not enough data: flows of %s were evaluated, and %d are needed", format.Plural(l.Finding.CleanDays, "day"),
			links.CleanDays)
	case l.Finding.Stage == links.StageClean:
		return st.Ledger().Note()
	}
	return ""
}

// describeUnknownUsage explains in words why a link's usage on a day is unknown, given the recorded
// reason code. It returns an unrecognised code unchanged.
func describeUnknownUsage(why string) string {
	code, seenAt := linkusage.SplitReason(why)
	if seenAt != "" {
		seenAt = "; seen on " + seenAt + ": if that interface is the link, correct the link's pe and interface"
	}
	if text, ok := map[string]string{
		linkusage.ExporterSilent:  "the link's router did not export flows for the whole day",
		linkusage.QuietCustomer:   "the customer sent less than half of its normal traffic: possibly a holiday or a standby line",
		linkusage.NoFlows:         "the customer has no flow records, or not for long enough",
		linkusage.LowSampling:     "sampling is so sparse that the link may have sent 10kbps undetected",
		linkusage.UnknownSampling: "the link's router does not export its sampling rate",
		linkusage.LittleTraffic:   "the link sent traffic, but too little to count as in use",
		linkusage.OtherInterface:  "the link's address sent through an interface other than the one in the inventory, or was spoofed",
		linkusage.WrongInterface:  "the link's address recently sent through an interface other than the one in the inventory",
		linkusage.OneWay:          "the link received replies, but was not seen sending",
		linkusage.SeveralLinks:    "only external interfaces are sampled, and the customer has other links",
		linkusage.TooManyFlows:    "there were too many flows to evaluate",
		linkusage.NoFamily:        "the customer has no other traffic of this address family in the flow store: check that the router exports it",
		linkusage.DamagedFile:     "a flow file of that day is damaged: see the leader's log for its name",
		links.Receiving:           "the link receives traffic but was not seen replying: possibly a flood or a one-way stream",
		links.OverLimit:           "the link sends more routing traffic, ICMP or scan replies than a router alone would",
		links.NotInInventory:      "the link was not in the inventory",
	}[code]; ok {
		return text + seenAt
	}
	return why
}

// recentLinkUsageDays returns the most recent days on which a link either sent traffic or had unknown usage,
// in chronological order.
func recentLinkUsageDays(r *links.Record) []*pb.LinkDay {
	if r == nil {
		return nil
	}
	var out []*pb.LinkDay
	for _, s := range r.Sent {
		out = append(out, &pb.LinkDay{Day: s.Day.String(), Bytes: float64(s.Bytes)})
	}
	for _, g := range r.Gaps {
		code, _ := linkusage.SplitReason(g.Why)
		for d := max(g.From, g.To-links.Kept+1); d <= g.To; d++ {
			out = append(out, &pb.LinkDay{Day: d.String(), Unknown: code})
		}
	}
	slices.SortFunc(out, func(a, b *pb.LinkDay) int { return strings.Compare(a.GetDay(), b.GetDay()) })
	return out[max(0, len(out)-links.Kept):]
}

// linkEvents returns the timeline of a link in chronological order: changes in its observed usage,
// operator actions, and emails to the customer.
func linkEvents(st *policy.State, l *record.Link) []*pb.LinkEvent {
	var out []*pb.LinkEvent
	add := func(at time.Time, by, text, why string) {
		if at.IsZero() {
			return
		}
		if why != "" {
			text += ": " + why
		}
		out = append(out, &pb.LinkEvent{At: timestamppb.New(at), By: by, Text: text})
	}
	const flows = "flows"
	earlier := ""
	if st.Ledger().MayHaveBegunEarlier(l.Record, l.Finding) {
		earlier = "this may have begun earlier"
	}
	switch f := &l.Finding; f.Stage {
	case links.StageSending:
		add(f.Since.Time(), flows, "the link is sending traffic", earlier)
	case links.StageClean:
		if f.Last.Day != 0 {
			add(f.Last.Day.Time(), flows, "the link last sent traffic", "")
		}
		add(f.Since.Time(), flows, "the link no longer sends traffic", earlier)
	default:
	}
	add(l.Plan.Set.At, l.Plan.Set.By, "the plan was recorded", l.Plan.Set.Why)
	b := st.LinkBlock(l.Block)
	date := "is due on " + b.Due.String()
	if b.Due == 0 {
		date = "no longer has a due date"
	}
	add(b.Planned.At, b.Planned.By, fmt.Sprintf("block %s %s", b.Name, date), b.Planned.Why)
	filter := "no"
	if b.Filter != links.NoFilter {
		filter = "a " + string(b.Filter)
	}
	add(b.Filtered.At, b.Filtered.By, fmt.Sprintf("block %s has %s filter at the edge", b.Name, filter), b.Filtered.Why)
	for letter := range st.Letters(l.Customer.ID) {
		text := fmt.Sprintf("email %q to %s", letter.Kind, letter.Address)
		switch {
		case letter.Failed != "":
			text = "could not be sent: " + text
		case !letter.Queued.IsZero():
			text = "queued for sending: " + text
		}
		add(letter.Day.Time(), "mail", text, letter.Failed)
	}
	slices.SortStableFunc(out, func(a, b *pb.LinkEvent) int { return a.GetAt().AsTime().Compare(b.GetAt().AsTime()) })
	return out
}
