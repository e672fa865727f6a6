package api

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxAuditTargets is the number of targets that a subject of an audit record lists.
const maxAuditTargets = 3

// auditSearch selects the audit records of one request, and describes their subjects.
type auditSearch struct {
	server *Server
	state  *policy.State
	req    *pb.AuditServiceListRequest
	// target and customer are set if the request's object filter is an address or a customer.
	target   netip.Prefix
	customer string
	// subjects caches the results of subject, because many records concern the same object.
	subjects map[string]*auditSubject
}

// auditSubject is a subject with all of its targets.
type auditSubject struct {
	*pb.AuditSubject
	targets []netip.Prefix
}

func (s *Server) newAuditSearch(ctx context.Context, st *policy.State, req *pb.AuditServiceListRequest) (*auditSearch, error) {
	out := &auditSearch{server: s, state: st, req: req, subjects: map[string]*auditSubject{}}
	object := strings.TrimSpace(req.GetObject())
	var err error
	if out.target, err = spelling.Prefix(object); err == nil {
		return out, nil
	}
	who, _ := auth.CallerFrom(ctx)
	out.customer, err = s.resolveCustomer(who, object)
	if err != nil && out.namesAnyObject(object) {
		err = nil // The text is the name of a router, for example, and only resembles a customer's.
	}
	return out, err
}

// namesAnyObject reports whether text names an object of any audit record.
func (q *auditSearch) namesAnyObject(text string) bool {
	for r := range q.state.AuditFrom(0) {
		if slices.ContainsFunc(auditObjects(r), func(object string) bool { return namesObject(text, object) }) {
			return true
		}
	}
	return false
}

func (q *auditSearch) matches(r *policy.AuditRecord) bool {
	req := q.req
	kind := func(k policy.AuditKind) bool { return k.Kind == req.GetChange() }
	switch {
	case req.GetSince() != nil && r.At.Before(req.GetSince().AsTime()),
		req.GetBy() != "" && !namesPrincipal(req.GetBy(), r.By),
		req.GetChange() != "" && !slices.ContainsFunc(r.Kinds, kind),
		req.GetObject() != "" && !slices.ContainsFunc(auditObjects(r), q.matchesObject),
		req.GetWithoutLeases() && len(r.Kinds) == 1 && r.Kinds[0].Kind == "PutLease":
		return false
	}
	return true
}

func (q *auditSearch) matchesObject(object string) bool {
	if namesObject(q.req.GetObject(), object) {
		return true
	}
	subject := q.subject(object)
	return q.customer != "" && subject.GetCustomer() == q.customer || slices.ContainsFunc(subject.targets, q.target.Overlaps)
}

// namesObject reports whether text is an object's KIND/NAME or its NAME, in any case.
func namesObject(text, object string) bool {
	text = strings.TrimSpace(text)
	_, name, _ := strings.Cut(object, "/")
	return strings.EqualFold(text, object) || strings.EqualFold(text, name)
}

// namesPrincipal reports whether text is a principal, its role or name, or the token or account
// with which it signed in, in any case. The name of a role stands only for that role, which includes
// a combined role that contains it.
func namesPrincipal(text string, p record.Principal) bool {
	text = strings.TrimSpace(text)
	role, name, _ := strings.Cut(p.Who(), "/")
	names := append(strings.Split(role, "+"), role)
	if !auth.Role(strings.ToLower(text)).Valid() {
		for _, part := range strings.Split(role, "+") {
			names = append(names, part+"/"+name)
		}
		names = slices.Concat(names, strings.Split(name, "/"), []string{string(p), p.Who(), p.Token(), p.Account()})
	}
	return slices.ContainsFunc(names, func(name string) bool { return name != "" && strings.EqualFold(name, text) })
}

// auditObjects returns the objects that a record concerns, including an incident that it marks.
func auditObjects(r *policy.AuditRecord) []string {
	if object, _ := incidentNote(r); object != "" {
		return append(slices.Clip(r.Objects), object)
	}
	return r.Objects
}

// subjectsOf describes the objects that a record concerns.
func (q *auditSearch) subjectsOf(r *policy.AuditRecord) []*pb.AuditSubject {
	var out []*pb.AuditSubject
	for _, object := range auditObjects(r) {
		out = append(out, q.subject(object).AuditSubject)
	}
	return out
}

// subject describes an object with its customer and its targets, as far as the node still has them.
func (q *auditSearch) subject(object string) *auditSubject {
	if known := q.subjects[object]; known != nil {
		return known
	}
	kind, name, _ := strings.Cut(object, "/")
	out := &auditSubject{AuditSubject: &pb.AuditSubject{Kind: kind, Name: name}}
	switch kind {
	case "Mitigation":
		if m, ok := q.state.Mitigation((&convert.Violations{}).ParseMitigationID("id", name)); ok {
			out.Customer, out.targets = string(m.Customer), m.Targets
		}
	case "Incident":
		in := q.server.deps.History.Incident(name, false)
		out.Customer, out.targets = in.GetCustomer(), incident.ParsePrefixes(in.GetTargets())
	case string(inventory.KindCustomer), "LinkPlan", "Letter":
		out.Customer = name
	}
	if c, ok := q.state.Customer(inventory.CustomerID(out.GetCustomer())); ok {
		out.CustomerName = c.Name
	}
	out.Targets = convert.PrefixText(out.targets[:min(len(out.targets), maxAuditTargets)])
	out.TargetCount = uint32(len(out.targets))
	q.subjects[object] = out
	return out
}
