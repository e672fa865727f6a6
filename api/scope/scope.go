// Package scope defines what a customer may see. It removes all other fields, records and error
// details from the responses to a customer. The interceptors of package api apply it to every call,
// and reports and emails for customers pass their mitigations, attacks and incidents through it.
package scope

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// askOperatorText is the message that accompanies ReasonAskOperator.
const askOperatorText = "the reason is not shown to customers: ask the operator"

// RestrictToCustomer sets a request's customer field to the caller's customer ID, the argument own.
// It returns an error if the field names another customer.
func RestrictToCustomer(field *string, own inventory.CustomerID) error {
	if *field != "" && *field != string(own) {
		return NotVisibleToCustomerError(fmt.Sprintf("no customer %s is visible to you; you can access only %s", convert.Quote(*field), own))
	}
	*field = string(own)
	return nil
}

// IsHealthMessage reports whether m belongs to the gRPC health service, which reveals no customer
// data.
func IsHealthMessage(m any) bool {
	p, ok := m.(proto.Message)
	return ok && p.ProtoReflect().Descriptor().FullName().Parent() == "grpc.health.v1"
}

// NotVisibleToCustomerError returns the error for an object that belongs to another customer. The
// caller cannot tell it from one that does not exist.
func NotVisibleToCustomerError(text string) error {
	return &apierror.NotFoundError{Message: text, Code: reason.NotYours}
}

// UnscopedMessageError returns the error for a message type that has no customer filter. Such a
// message is rejected instead of being shown to a customer unfiltered.
func UnscopedMessageError(m any) error {
	return fmt.Errorf("cannot show a %T to a customer: this message type has no customer filter", m)
}

// filterInventoryResponse implements scopeResponse for responses about links, load, documents and
// addresses. It returns an error for any other type.
func (o *Customer) filterInventoryResponse(resp any) (any, error) {
	switch r := resp.(type) {
	case *pb.ListLinksResponse:
		out := &pb.ListLinksResponse{Total: r.GetTotal(), NextPageToken: r.GetNextPageToken(), Read: r.GetRead()}
		for _, l := range r.GetLinks() {
			out.Links = append(out.Links, o.filterLink(l))
		}
		return out, nil
	case *pb.GetLinkResponse:
		out := &pb.GetLinkResponse{Link: o.filterLink(r.GetLink()), Days: r.GetDays(), Read: r.GetRead()}
		if p := r.GetPlan(); p != nil {
			out.Plan = &pb.LinkPlan{Customer: p.GetCustomer(), Deadline: p.GetDeadline(), MovesTo: p.GetMovesTo()}
		}
		return out, nil
	case *pb.GetLoadResponse:
		// The request was already restricted to the customer, and the response names no router. The
		// diagnosis was derived from the data that the customer may see.
		return r, nil
	case *pb.GetDocumentResponse:
		return &pb.GetDocumentResponse{Document: o.filterDocument(r.GetDocument()), Read: r.GetRead()}, nil
	case *pb.ListDocumentsResponse:
		out := &pb.ListDocumentsResponse{Read: r.GetRead()}
		for _, d := range r.GetDocuments() {
			if own := o.filterDocument(d); own != nil {
				out.Documents = append(out.Documents, own)
			}
		}
		return out, nil
	case *pb.LookupResponse:
		return o.filterLookup(r), nil
	}
	return nil, UnscopedMessageError(resp)
}

// customerVisibleReasons returns the reason codes whose messages a customer may see, because they
// concern only the customer's own address space and requests, or no customer at all.
func customerVisibleReasons() []string {
	out := []string{
		apierror.ReasonNotFound, apierror.ReasonNoLeader, apierror.ReasonOutcomeUnknown, apierror.ReasonNotApplied, apierror.ReasonOverloaded, apierror.ReasonStopped, apierror.ReasonRateLimited, apierror.ReasonAnswerTooLarge, apierror.ReasonTooManyStreams,
		apierror.ReasonAskOperator, apierror.ReasonNoDesk, apierror.ReasonNoProof,
	}
	for _, c := range []reason.Code{
		reason.NotYours, reason.SelfService, reason.UnknownMitigation, reason.MitigationOver, reason.Malformed,
		reason.TargetBuiltIn, reason.TargetEverything, reason.TooWide, reason.Contradiction, reason.UnsafeMatch, reason.RateTooLow,
		reason.LifetimeTooLong, reason.CustomerQuota, reason.CustomerOptedOut, reason.AllAllowed, reason.StartRate,
		reason.Started, reason.Extended, reason.Withdrawn,
	} {
		out = append(out, string(c))
	}
	return out
}

// ErrorForCaller returns st as the error to send to the caller. For a customer, it replaces reasons
// and messages that could reveal other parties' data. Logs and metrics use the original status.
func ErrorForCaller(c auth.Caller, st *status.Status) error {
	if c.Role != auth.Customer {
		return st.Err()
	}
	code := apierror.ErrorReason(st.Err())
	switch {
	case code == string(reason.UnknownCustomer):
		return apierror.WithReason(st.Code(), string(reason.NotYours), fmt.Sprintf("there is no customer %s: ask the operator", convert.Quote(string(c.CustomerID())))).Err()
	case code == string(reason.RequestIDReused):
		return apierror.WithReason(st.Code(), code, "the request ID was already used for another request: choose a new one").Err()
	case code == "" && st.Code() != codes.FailedPrecondition, slices.Contains(customerVisibleReasons(), code):
		return st.Err()
	}
	return apierror.WithReason(st.Code(), apierror.ReasonAskOperator, askOperatorText).Err()
}

// Customer filters messages down to the data that one customer may see. Each filter copies the
// permitted fields into a new message, so a field is hidden until it is listed.
type Customer struct {
	ID    inventory.CustomerID
	Space Space
	// state is nil outside a node.
	state *policy.State
}

// New returns the filter for a customer of the cluster state s.
func New(s *policy.State, id inventory.CustomerID) *Customer {
	return &Customer{ID: id, Space: stateSpace{s, id}, state: s}
}

// Mitigation returns the customer's view of a stored mitigation. o must come from New.
func (o *Customer) Mitigation(m *record.Mitigation) *pb.Mitigation {
	return o.FilterMitigation(convert.MitigationProto(o.state, m))
}

// visiblePrincipal returns a principal as the customer may see it: the full name for the customer's
// own users, and only the role for all others.
func (o *Customer) visiblePrincipal(by string) string {
	if by == "" {
		return ""
	}
	if id, scoped := record.Principal(by).Scope(); scoped && id == o.ID {
		return by
	}
	if who, err := auth.ParseIdentity(by); err == nil {
		return string(who.Role)
	}
	return string(auth.Operator)
}

func (o *Customer) isOwnPrincipal(by string) bool {
	id, scoped := record.Principal(by).Scope()
	return scoped && id == o.ID
}

// FilterVerdict returns the customer's view of a verdict, with any text that could concern other
// parties replaced.
func (o *Customer) FilterVerdict(in *pb.Verdict) *pb.Verdict {
	if in == nil {
		return nil
	}
	out := &pb.Verdict{
		Kind: in.GetKind(), Code: in.GetCode(), Text: in.GetText(), Mitigation: in.GetMitigation(), RetryAfter: in.GetRetryAfter(), Violations: in.GetViolations(),
		Caution: in.GetCaution(),
	}
	switch {
	case in.GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING:
		out.Text = "it awaits approval by the operator"
	case in.GetCode() == string(reason.AlreadyActive):
		out.Text = fmt.Sprintf("%s already does exactly this", in.GetMitigation())
	case !slices.Contains(customerVisibleReasons(), in.GetCode()):
		out.Code, out.Text = apierror.ReasonAskOperator, askOperatorText
	}
	return out
}

// FilterMitigation returns the customer's view of a mitigation, or nil if the mitigation belongs to
// another customer. It omits details of the operator's network, the detectors, and the detailed
// reasons for decisions.
func (o *Customer) FilterMitigation(in *pb.Mitigation) *pb.Mitigation {
	if in == nil || in.GetCustomer() != string(o.ID) {
		return nil
	}
	out := &pb.Mitigation{
		Id: in.GetId(), Customer: in.GetCustomer(), Origin: in.GetOrigin(), Policy: in.GetPolicy(), Vector: in.GetVector(), Targets: o.ownTargets(in.GetTargets()),
		Action: in.GetAction(), Rules: in.GetRules(), Pieces: in.GetPieces(), Unprotected: in.GetUnprotected(), Rounded: in.GetRounded(),
		Lifetime: in.GetLifetime(), Created: in.GetCreated(), Expires: in.GetExpires(), By: o.visiblePrincipal(in.GetBy()), ReasonCode: in.GetReasonCode(),
		Phase: in.GetPhase(), End: in.GetEnd(), EndedAt: in.GetEndedAt(), EndedBy: o.visiblePrincipal(in.GetEndedBy()), RatePerRule: in.GetRatePerRule(),
		Ladder: in.GetLadder(), Step: in.GetStep(), StepSince: in.GetStepSince(), NextStep: in.GetNextStep(), Next: in.GetNext(), Pulses: in.GetPulses(),
		QuietTime: in.GetQuietTime(), EndsAt: in.GetEndsAt(), HeldUntil: in.GetHeldUntil(), ApprovedAt: in.GetApprovedAt(), BreakGlass: in.GetBreakGlass(),
		BreakGlassUntil: in.GetBreakGlassUntil(), Spared: in.GetSpared(), Confidence: in.GetConfidence(), Collateral: in.GetCollateral(),
		FalseAlarm: in.GetFalseAlarm(), Offline: in.GetOffline(), Matches: in.GetMatches(), RateShares: in.GetRateShares(), OnRequest: in.GetOnRequest(),
	}
	if len(out.GetTargets()) < len(in.GetTargets()) || len(in.GetTargets()) == 0 {
		// The reported targets reach beyond the customer's prefixes, but the rules do not.
		out.Targets = in.GetPieces()
	}
	if o.isOwnPrincipal(in.GetBy()) {
		out.Reason = in.GetReason()
	}
	if o.isOwnPrincipal(in.GetEndedBy()) {
		out.EndNote = in.GetEndNote()
	}
	for _, e := range in.GetExempt() {
		if e.GetName() != string(o.ID) {
			e = &pb.Exemption{Prefix: e.GetPrefix(), Kind: e.GetKind()}
		}
		out.Exempt = append(out.Exempt, e)
	}
	for _, ev := range in.GetHistory() {
		own := &pb.Event{At: ev.GetAt(), What: ev.GetWhat(), By: o.visiblePrincipal(ev.GetBy())}
		if o.isOwnPrincipal(ev.GetBy()) && ev.GetWhat() != "asked" {
			own.Text = ev.GetText()
		}
		out.History = append(out.History, own)
	}
	if a := in.GetAwaits(); a != nil {
		out.Awaits = &pb.Awaiting{Kind: a.GetKind(), What: o.describePendingApproval(in), By: o.visiblePrincipal(a.GetBy()), At: a.GetAt(), Until: a.GetUntil()}
	}
	if in.GetScrubberFallback() != "" {
		out.ScrubberFallback = "traffic is not being scrubbed: ask the operator"
	}
	return withoutScrubbers(out)
}

// withoutScrubbers returns a copy of m in which the names and redirect targets of scrubbers are
// hidden. Like routers, scrubbers are not disclosed to customers.
func withoutScrubbers(m *pb.Mitigation) *pb.Mitigation {
	m = proto.CloneOf(m)
	if m.GetAction().GetScrubber() != "" {
		for i, r := range m.GetRules() {
			match, _, _ := strings.Cut(r, " => ")
			m.Rules[i] = match + " => scrubber " + pb.UndisclosedScrubber
		}
	}
	hide := func(a *pb.Action) {
		if a.GetScrubber() != "" {
			a.Scrubber = pb.UndisclosedScrubber
		}
	}
	hide(m.GetAction())
	for _, step := range m.GetLadder() {
		hide(step.GetAction())
	}
	return m
}

// describePendingApproval describes the request of m that awaits approval, without naming a
// scrubber. If the existing description names one, it builds a new description instead of editing
// the text, so that the name cannot leak through an unexpected wording.
func (o *Customer) describePendingApproval(m *pb.Mitigation) string {
	description := m.GetAwaits().GetWhat()
	if !namesScrubber(description, m) {
		return description
	}
	if o.state == nil {
		return m.GetAwaits().GetKind()
	}
	stored, ok := o.state.Mitigation(new(convert.Violations).ParseMitigationID("id", m.GetId()))
	if !ok || stored.Asked() != description {
		// This node does not have the request, so it cannot describe the request again.
		return m.GetAwaits().GetKind()
	}
	hide := func(a attack.Action) attack.Action {
		if a.Scrubber != "" {
			return attack.Scrub(pb.UndisclosedScrubber)
		}
		return a
	}
	redacted := record.Mitigation{
		Action: hide(stored.Action),
		Rules:  stored.Rules,
		Ladder: slices.Clone(stored.Ladder),
	}
	for i, step := range redacted.Ladder {
		redacted.Ladder[i].Action = hide(step.Action)
	}
	return redacted.DescribeApproval(stored.Awaits)
}

// namesScrubber reports whether text contains the name of a scrubber that m uses at any step.
func namesScrubber(text string, m *pb.Mitigation) bool {
	names := []string{m.GetAction().GetScrubber()}
	for _, step := range m.GetLadder() {
		names = append(names, step.GetAction().GetScrubber())
	}
	return slices.ContainsFunc(names, func(name string) bool {
		return name != "" && name != pb.UndisclosedScrubber && strings.Contains(text, name)
	})
}

// filterAttack returns the customer's view of an attack, or nil if the attack targets another
// customer. It omits the reporting detector, and the detailed reason why the attack is not
// mitigated.
func (o *Customer) filterAttack(in *pb.Attack) *pb.Attack {
	if in.GetCustomer() != string(o.ID) {
		return nil
	}
	out := &pb.Attack{
		Customer: in.GetCustomer(), CustomerName: in.GetCustomerName(), Link: in.GetLink(), Vector: in.GetVector(), Targets: o.ownTargets(in.GetTargets()),
		TargetCount: in.GetTargetCount(), BitsPerSecond: in.GetBitsPerSecond(), PacketsPerSecond: in.GetPacketsPerSecond(),
		ThroughBitsPerSecond: in.ThroughBitsPerSecond, FirstReported: in.GetFirstReported(), LastReported: in.GetLastReported(),
		State: in.GetState(), Mitigation: in.GetMitigation(), WhyCode: in.GetWhyCode(), Why: in.GetWhy(),
		Hit: in.GetHit(), Estimated: in.GetEstimated(), InboundBitsPerSecond: in.GetInboundBitsPerSecond(), PassedShare: in.PassedShare,
		PeakBitsPerSecond: in.GetPeakBitsPerSecond(), Effect: in.GetEffect(), Mitigations: in.GetMitigations(), Doubtful: in.GetDoubtful(),
		Incident: in.GetIncident(), Harmless: in.GetHarmless(), Status: in.GetStatus(),
	}
	if mark := in.GetMark(); mark != nil {
		out.Mark = &pb.IncidentMark{NotAnAttack: mark.GetNotAnAttack(), At: mark.GetAt()}
	}
	if len(out.GetTargets()) < len(in.GetTargets()) {
		// The attack also targets other customers' addresses, which must not be counted.
		out.TargetCount = uint32(len(out.GetTargets()))
	}
	// These reason codes concern the customer's own mitigation, so the customer may see them.
	about := []string{string(incident.HeldCode), string(incident.GetsThroughCode), string(incident.UnprovenCode), string(incident.HarmsCode)}
	switch {
	case in.GetState() == pb.AttackState_ATTACK_STATE_AWAITING:
		out.Why = in.GetMitigation() + " awaits approval by the operator"
	case in.GetWhyCode() == string(reason.Excepted):
		out.Why = "the traffic falls under an exception"
	case !slices.Contains(append(about, customerVisibleReasons()...), in.GetWhyCode()):
		out.WhyCode, out.Why = apierror.ReasonAskOperator, askOperatorText
	}
	return out
}

// filterLink returns the customer's view of a link's usage record, or nil if the link belongs to
// another customer.
func (o *Customer) filterLink(l *pb.LinkRecord) *pb.LinkRecord {
	if l.GetCustomer() != string(o.ID) {
		return nil
	}
	return &pb.LinkRecord{
		Prefix: l.GetPrefix(), Customer: l.GetCustomer(), CustomerName: l.GetCustomerName(), Pe: l.GetPe(), Interface: l.GetInterface(), Use: l.GetUse(),
		Since: l.GetSince(), LastSent: l.GetLastSent(), BitsPerSecond: l.GetBitsPerSecond(), Services: l.GetServices(), Agreed: l.GetAgreed(),
		CleanDays: l.GetCleanDays(), Note: l.GetNote(), LastLetter: l.GetLastLetter(), Letters: l.GetLetters(), Attacks: l.GetAttacks(),
		SinceOrEarlier: l.GetSinceOrEarlier(),
	}
}

// filterDocument returns the customer's view of its own Customer document, or nil for any other
// document.
func (o *Customer) filterDocument(in *pb.Document) *pb.Document {
	c := in.GetCustomer()
	if c == nil || c.GetId() != string(o.ID) {
		return nil
	}
	own := &pb.Customer{
		Id: c.GetId(), Name: c.GetName(), Official: c.GetOfficial(), Contacts: c.GetContacts(), MaxMitigations: c.GetMaxMitigations(),
		Capacity: c.GetCapacity(), MaxRules: c.GetMaxRules(), Mitigation: c.GetMitigation(), ManualVectors: c.GetManualVectors(), Services: c.GetServices(), SelfService: c.GetSelfService(),
		Mail: c.GetMail(), PacketCapacity: c.GetPacketCapacity(), Probe: c.GetProbe(), ConnectionCapacity: c.GetConnectionCapacity(),
	}
	for _, l := range c.GetLinks() {
		own.Links = append(own.Links, &pb.Link{Prefix: l.GetPrefix(), Pe: l.GetPe(), Interface: l.GetInterface(), State: l.GetState()})
	}
	return &pb.Document{Document: &pb.Document_Customer{Customer: own}}
}

// filterLookup returns the customer's view of an address lookup: whether the address is the
// customer's own, and if so whether it is protected. Any other address, protected or not, looks
// like an unassigned one.
func (o *Customer) filterLookup(in *pb.LookupResponse) *pb.LookupResponse {
	out := &pb.LookupResponse{Read: in.GetRead()}
	ownLink := in.GetLink() != nil && in.GetLinkCustomer() == string(o.ID)
	switch {
	case in.GetCustomer() != string(o.ID) && !ownLink:
		out.Text = fmt.Sprintf("The address is not in an official prefix of customer %s.", o.ID)
		return out
	case in.GetCustomer() == string(o.ID):
		out.Customer = in.GetCustomer()
		out.CustomerName = in.GetCustomerName()
		out.Official = in.GetOfficial()
		out.Text = fmt.Sprintf("The address lies in %s of customer %s.", in.GetOfficial(), o.ID)
	}
	if !in.GetProtected() {
		return out
	}
	out.Protected = true
	out.Text = fmt.Sprintf("No rule ever acts on packets to the address: it is protected, and belongs to customer %s (%s).", o.ID,
		in.GetOfficial())
	if ownLink {
		out.Link = &pb.Link{Prefix: in.GetLink().GetPrefix(), Pe: in.GetLink().GetPe(), Interface: in.GetLink().GetInterface(), State: in.GetLink().GetState()}
		out.LinkCustomer = in.GetLinkCustomer()
		out.Text = fmt.Sprintf("No rule ever acts on packets to the address: it lies in link %s of customer %s.", in.GetLink().GetPrefix(), o.ID)
	}
	if len(in.GetStillCarried()) > 0 {
		out.Text += " A rule from before the address was protected may still be active: ask the operator."
	}
	return out
}
