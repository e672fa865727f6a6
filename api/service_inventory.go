package api

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/protoadapt"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/detect/rollout"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type inventoryService struct {
	pb.UnimplementedInventoryServiceServer
	*Server
}

// parseApplyRequest converts the documents and deletions of a plan or apply request, and adds any
// violations to v.
func parseApplyRequest(v *convert.Violations, docs []*pb.Document, deletes []*pb.DocumentRef, prune bool, allow uint32) *decide.ApplyRequest {
	if len(docs)+len(deletes) == 0 {
		v.Add("documents", "the request has no documents", "send at least one document, or name one in deletes")
	}
	out, list := convert.DocumentsFromProto(docs)
	v.List = append(v.List, list...)
	r := &decide.ApplyRequest{Documents: out, Prune: prune, AllowRemovals: int(allow)}
	v.List = append(v.List, convert.AddProgress(r, docs)...)
	for _, ref := range deletes {
		r.Deletes = append(r.Deletes, inventory.DocumentRef{Kind: inventory.DocumentKind(ref.GetKind()), Name: ref.GetName()})
	}
	return r
}

// planProto converts an apply plan, and adds cautions about the routers and detection settings in
// docs. It returns nil if p is nil.
func (s *inventoryService) planProto(before *policy.State, p *decide.ApplyPlan, docs []inventory.Document) *pb.Plan {
	out := convert.PlanProto(p)
	if out == nil {
		return nil
	}
	for _, d := range docs {
		if u, ok := d.(*inventory.Upstream); ok {
			out.Cautions = append(out.Cautions, s.undeliverableText(u)...)
		}
		if r, ok := d.(*inventory.Router); ok {
			if caution := r.Caution(s.cfg.ASN); caution != "" {
				out.Cautions = append(out.Cautions, caution)
			}
		}
	}
	out.Cautions = append(out.Cautions, rollout.ApplyWarnings(before, s.deps.Collectors, docs, p.Removed)...)
	return out
}

// Plan performs a dry run of Apply. It returns a refusal as a verdict instead of an error, because
// a refusal is a valid result of a dry run and the plan explains it.
func (s *inventoryService) Plan(ctx context.Context, req *pb.PlanRequest) (*pb.PlanResponse, error) {
	if err := s.refuseOlderCLI(ctx, req.GetDocuments()); err != nil {
		return nil, err
	}
	by, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	v := &convert.Violations{}
	apply := parseApplyRequest(v, req.GetDocuments(), req.GetDeletes(), req.GetPrune(), req.GetAllowRemovals())
	if err := v.Err(); err != nil {
		return nil, err
	}
	if err := s.requireLeader(); err != nil {
		return nil, err
	}
	if err := s.checkAgainstCluster(req.GetDocuments(), apply.Documents); err != nil {
		return nil, err
	}
	d, index, err := s.ctrl.Preview(ctx, controller.Command{By: by.Principal(), Request: apply})
	if err != nil {
		return nil, err
	}
	if len(d.Violations) > 0 {
		return nil, apierror.RefusalError(d)
	}
	resp := &pb.PlanResponse{Verdict: planVerdict(d.Verdict), Plan: s.planProto(s.ctrl.State(), d.Plan, apply.Documents), Read: s.readInfoAt(s.ctrl.State(), index)}
	resp.StillCarried = s.laggingStaleRuleNodes(ctx, s.rulesMadeStaleByPlan(resp.GetPlan()), delivery.IsAckOverdueOrSessionDown)
	return resp, nil
}

// planVerdict converts the verdict on a plan. Kinds other than refused, retry and pending become
// unspecified, because they are meaningful only for attacks.
func planVerdict(in record.Verdict) *pb.Verdict {
	out := convert.VerdictProto(in)
	if in.Kind != record.Refused && in.Kind != record.Retry && in.Kind != record.AwaitsApproval {
		out.Kind = pb.VerdictKind_VERDICT_KIND_UNSPECIFIED
	}
	return out
}

// Apply adds, changes and deletes inventory documents.
func (s *inventoryService) Apply(ctx context.Context, req *pb.ApplyRequest) (*pb.ApplyResponse, error) {
	if err := s.refuseOlderCLI(ctx, req.GetDocuments()); err != nil {
		return nil, err
	}
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	apply := parseApplyRequest(v, req.GetDocuments(), req.GetDeletes(), req.GetPrune(), req.GetAllowRemovals())
	apply.BreakGlass = req.GetBreakGlass()
	cmd.Request = apply
	if err := v.Err(); err != nil {
		return nil, err
	}
	if err := s.checkAgainstCluster(req.GetDocuments(), apply.Documents); err != nil {
		return nil, err
	}
	before := s.ctrl.State()
	out, err := s.ctrl.Write(ctx, cmd)
	if err != nil {
		return nil, err
	}
	plan := s.planProto(before, out.Decision.Plan, apply.Documents)
	var details []protoadapt.MessageV1
	if plan != nil {
		details = append(details, protoadapt.MessageV1Of(truncatePlan(plan)))
	}
	if err := apierror.RefusalError(out.Decision, details...); err != nil {
		return nil, err
	}
	resp := &pb.ApplyResponse{Plan: plan, Write: writeInfo(out)}
	if out.Decision.Verdict.Kind == record.AwaitsApproval {
		resp.Verdict = convert.VerdictProto(out.Decision.Verdict)
		return resp, nil
	}
	rules := s.rulesMadeStaleByPlan(plan)
	if out.Repeated || slices.ContainsFunc(apply.Documents, canProtectAddresses) && len(plan.GetAdded())+len(plan.GetChanged()) > 0 {
		rules = s.staleRulesOfAllMitigations()
	}
	resp.StillCarried = s.staleRuleNodesAfterEntry(ctx, rules, out.Index)
	return resp, nil
}

// canProtectAddresses reports whether a document can exempt addresses from rules.
func canProtectAddresses(d inventory.Document) bool {
	return d.Ref().Kind == inventory.KindCustomer || d.Ref().Kind == inventory.KindProtectedBlock
}

// rulesMadeStaleByPlan describes the rules that become stale when a plan narrows or ends mitigations
// that were announced.
func (s *Server) rulesMadeStaleByPlan(p *pb.Plan) delivery.StaleRules {
	var ms []*record.Mitigation
	st := s.ctrl.State()
	for _, id := range slices.Concat(p.GetNarrowed(), p.GetEnded()) {
		if m, ok := st.Mitigation((&convert.Violations{}).ParseMitigationID("mitigation", id)); ok && !m.NeverAnnounced() {
			ms = append(ms, m)
		}
	}
	return s.staleRulesOf(ms)
}

func maxTime(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// truncatePlan returns a copy of p that fits into the status details of a refusal. It keeps the
// counts and the first convert.MaxDetails entries of each list, and drops the differences.
func truncatePlan(p *pb.Plan) *pb.Plan {
	return &pb.Plan{
		Added: truncateList(p.GetAdded()), Changed: truncateList(p.GetChanged()), Removed: truncateList(p.GetRemoved()), Unchanged: p.GetUnchanged(),
		LinksBefore: p.GetLinksBefore(), LinksAfter: p.GetLinksAfter(),
		LinksRemoved: truncateList(p.GetLinksRemoved()), ProtectedRemoved: truncateList(p.GetProtectedRemoved()),
		RemovalsToAllow: p.GetRemovalsToAllow(), Narrowed: truncateList(p.GetNarrowed()), Ended: truncateList(p.GetEnded()), Unenforced: truncateList(p.GetUnenforced()),
		Resets: truncateList(p.GetResets()), GroupsGone: truncateList(p.GetGroupsGone()), GivesUp: truncateList(p.GetGivesUp()), Cautions: truncateList(p.GetCautions()),
	}
}

func truncateList[T any](list []T) []T { return list[:min(len(list), convert.MaxDetails)] }

// GetDocument returns one document.
func (s *inventoryService) GetDocument(_ context.Context, req *pb.GetDocumentRequest) (*pb.GetDocumentResponse, error) {
	v := &convert.Violations{Prefix: "ref."}
	kind := parseDocumentKind(v, req.GetRef().GetKind())
	name := req.GetRef().GetName()
	if name == "" {
		v.Add("name", "it is missing", "specify the document's name")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	d, ok := st.Document(inventory.DocumentRef{Kind: kind, Name: name})
	if kind == inventory.KindSafeguards && name == inventory.SafeguardsName {
		// Without a Safeguards document, the defaults are in effect.
		d, ok = st.Safeguards(), true
	}
	if !ok {
		return nil, &apierror.NotFoundError{Message: fmt.Sprintf("there is no %s named %s", kind, convert.Quote(name))}
	}
	return &pb.GetDocumentResponse{Document: convert.DocumentProto(d), Read: s.readInfo(st)}, nil
}

func parseDocumentKind(v *convert.Violations, s string) inventory.DocumentKind {
	for _, k := range convert.DocumentKinds() {
		if string(k) == s {
			return k
		}
	}
	problem := convert.Quote(s) + " is not a kind of document"
	if s == "" {
		problem = "it is missing"
	}
	v.Add("kind", problem, "write "+convert.KindNames)
	return ""
}

// Lookup returns the customer that owns an address, and whether the address is protected.
func (s *inventoryService) Lookup(ctx context.Context, req *pb.LookupRequest) (*pb.LookupResponse, error) {
	v := &convert.Violations{}
	p := v.ParseAddress("address", req.GetAddress())
	if err := v.Err(); err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	out := lookupResponseProto(st, p, s.readInfo(st))
	if !out.GetProtected() {
		return out, nil
	}
	out.StillCarried = s.laggingStaleRuleNodes(ctx, s.worstCaseStaleRules(), delivery.IsAckOverdue)
	if len(out.GetStillCarried()) > 0 {
		out.Text += " " + staleRulesWarning(out.GetStillCarried())
	}
	return out, nil
}

// staleRulesWarning returns a warning that the given nodes may still announce a rule from before an
// address was protected.
func staleRulesWarning(nodes []*pb.Carrier) string {
	var names []string
	for _, n := range nodes {
		names = append(names, n.GetNode())
	}
	return fmt.Sprintf("A rule from before the address was protected may still be announced by %s.",
		strings.Join(slices.Compact(names), ", "))
}

func lookupResponseProto(st *policy.State, a netip.Addr, read *pb.ReadInfo) *pb.LookupResponse {
	l := st.Lookup(a)
	out := &pb.LookupResponse{Protected: l.Protected, Read: read}
	if l.Customer != nil {
		out.Customer = string(l.Customer.ID)
		out.CustomerName = l.Customer.Name
		out.Official = l.Official.String()
	}
	if l.Protected {
		out.Protection = convert.ExemptionProto(l.Protection)
		if l.Protection.Kind == space.ExemptLink {
			out.Link, out.LinkCustomer = protectingLink(st, l)
		}
	}
	out.Text = describeLookup(a, l, out)
	if network, aggregate, ok := st.NetworkOf(a); ok && l.Customer == nil && !l.Protected {
		out.Text = describeUnassigned(a, aggregate, network)
	}
	return out
}

// protectingLink returns the link that protects a looked-up address, and the ID of the link's
// customer. The Name of a link's exemption is that customer ID.
func protectingLink(st *policy.State, l inventory.Lookup) (*pb.Link, string) {
	c, ok := st.Customer(inventory.CustomerID(l.Protection.Name))
	if !ok {
		return nil, ""
	}
	for _, link := range c.Links {
		if link.Prefix == l.Protection.Prefix {
			return convert.LinkProto(link), string(c.ID)
		}
	}
	return nil, string(c.ID)
}

func describeLookup(a netip.Addr, l inventory.Lookup, out *pb.LookupResponse) string {
	switch {
	case l.Protected && out.GetLink() != nil:
		return fmt.Sprintf("No rule ever acts on packets to %s: it lies in link %s of customer %s.", a, l.Protection.Prefix, out.GetLinkCustomer())
	case l.Protected && l.Protection.Name != "":
		return fmt.Sprintf("No rule ever acts on packets to %s: it lies in %s, %s %s.", a, l.Protection.Prefix, l.Protection.Kind, l.Protection.Name)
	case l.Protected:
		return fmt.Sprintf("No rule ever acts on packets to %s: it lies in %s, which is protected (%s).", a, l.Protection.Prefix, l.Protection.Kind)
	case l.Customer != nil:
		text := fmt.Sprintf("Rules may act on packets to %s: it is in an official prefix of customer %s (%s) and not protected.", a, l.Customer.ID, l.Official)
		if kept := policy.ServicesAt(l.Customer, a); len(kept) > 0 {
			text += fmt.Sprintf(" These services of the customer are never discarded: %s.", convert.ServicesText(kept))
		}
		return text
	default:
		return fmt.Sprintf("No rule acts on packets to %s: it is not in an official prefix of any customer.", a)
	}
}

// describeUnassigned returns the text of a lookup for an unassigned address of the given aggregate.
func describeUnassigned(a netip.Addr, aggregate netip.Prefix, network *inventory.Network) string {
	rules := "No rule acts on packets to it, unless you set mitigate_unassigned: true in that Network document."
	if network.MitigateUnassigned {
		rules = "Rules may act on packets to it while outbound flows show no traffic from it or its neighbours."
	}
	return fmt.Sprintf("%s is unassigned space in %s of network %s. %s If it is in use, add it to a Customer or ProtectedBlock document.",
		a, aggregate, network.Name, rules)
}
