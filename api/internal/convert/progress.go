package convert

import (
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// modeList is a field of a Progress document that lists the documents of one kind with one mode.
type modeList struct {
	field string
	kind  inventory.DocumentKind
	mode  inventory.DetectionMode
	names *[]string
}

func modeLists(p *pb.Progress) []modeList {
	return []modeList{
		{"live_customers", inventory.KindCustomer, inventory.DetectionMitigate, &p.LiveCustomers},
		{"observed_customers", inventory.KindCustomer, inventory.DetectionObserve, &p.ObservedCustomers},
		{"live_detectors", inventory.KindDetector, inventory.DetectionMitigate, &p.LiveDetectors},
		{"observed_detectors", inventory.KindDetector, inventory.DetectionObserve, &p.ObservedDetectors},
	}
}

// ProgressProto returns what commands have recorded in st as a document, or nil if that is nothing.
func ProgressProto(st *policy.State) *pb.Document {
	out := &pb.Progress{Mode: string(st.StoredMode(inventory.DocumentRef{}))}
	for _, list := range modeLists(out) {
		for m := range st.StoredModes() {
			if m.For.Kind == list.kind && m.Mode == list.mode {
				*list.names = append(*list.names, m.For.Name)
			}
		}
	}
	for c := range st.Customers() {
		if plan := st.LinkPlan(c.ID); !plan.Empty() {
			out.LinkPlans = append(out.LinkPlans, LinkPlanProto(plan))
		}
	}
	for b := range st.LinkBlocks() {
		one := &pb.LinkBlockProgress{Name: b.Name, Due: b.Due.String(), Filter: string(b.Filter), FilterPrefixes: PrefixText(b.Prefixes)}
		if b.Filter != links.NoFilter {
			one.FilterSince = links.DayOf(b.Filtered.At).String()
		}
		if b.Due != 0 || b.Filter != links.NoFilter {
			out.LinkBlocks = append(out.LinkBlocks, one)
		}
	}
	if proto.Size(out) == 0 {
		return nil
	}
	out.Name = inventory.ProgressName
	return &pb.Document{Document: &pb.Document_Progress{Progress: out}}
}

// LinkPlanProto converts the agreement with a customer on its link addresses.
func LinkPlanProto(p *links.Plan) *pb.LinkPlan {
	out := &pb.LinkPlan{Customer: p.Customer, Owner: p.Owner, Deadline: p.Deadline.String(), Notes: p.Notes}
	for _, at := range p.MovesTo {
		out.MovesTo = append(out.MovesTo, at.String())
	}
	return out
}

// AddProgress adds the content of the Progress document in docs, if there is one, to r.
func AddProgress(r *decide.ApplyRequest, docs []*pb.Document) []reason.Violation {
	v := &Violations{}
	seen := map[inventory.DocumentRef]bool{}
	once := func(field string, kind inventory.DocumentKind, name string) inventory.DocumentRef {
		ref := inventory.DocumentRef{Kind: kind, Name: name}
		isOtherDetectors := kind == inventory.KindDetector && name == "*" // A stored mode can have this name.
		if !inventory.IsName(name) && !isOtherDetectors {
			v.Add(field, Quote(name)+" is not a valid name", "write the name that the document of this kind has")
		} else if seen[ref] {
			v.Add(field, Quote(name)+" appears twice", "remove one of the two")
		}
		seen[ref] = true
		return ref
	}
	for _, d := range docs {
		p := d.GetProgress()
		if p == nil {
			continue
		}
		v.document = inventory.KindProgress + "/" + p.GetName()
		if once("name", inventory.KindProgress, inventory.ProgressName); p.GetName() != inventory.ProgressName {
			v.Add("name", Quote(p.GetName())+" is not the name of the only Progress document", "write name: "+inventory.ProgressName)
		}
		switch mode := inventory.DetectionMode(p.GetMode()); mode {
		case "":
		case inventory.DetectionObserve, inventory.DetectionMitigate:
			r.Modes = append(r.Modes, policy.PutDetectionMode{Mode: mode})
		default:
			v.Add("mode", Quote(p.GetMode())+" is not a detection mode", "write observe or mitigate")
		}
		for _, list := range modeLists(p) {
			for i, name := range *list.names {
				r.Modes = append(r.Modes, policy.PutDetectionMode{For: once(indexedField(list.field, i), list.kind, name), Mode: list.mode})
			}
		}
		for i, plan := range p.GetLinkPlans() {
			field := indexedField("link_plans", i)
			once(field+".customer", "LinkPlan", plan.GetCustomer())
			r.LinkPlans = append(r.LinkPlans, links.Plan{
				Customer: plan.GetCustomer(), Owner: plan.GetOwner(), Notes: plan.GetNotes(),
				Deadline: v.ParseDate(field+".deadline", plan.GetDeadline()), MovesTo: v.ParsePrefixes(field+".moves_to", plan.GetMovesTo()),
			})
		}
		for i, b := range p.GetLinkBlocks() {
			field := indexedField("link_blocks", i)
			once(field+".name", inventory.KindProtectedBlock, b.GetName())
			r.LinkBlocks = append(r.LinkBlocks, v.parseLinkBlock(field, b))
		}
	}
	return v.List
}

func (v *Violations) parseLinkBlock(field string, in *pb.LinkBlockProgress) links.Block {
	b := links.Block{Name: in.GetName(), Due: v.ParseDate(field+".due", in.GetDue()), Filter: links.Filter(in.GetFilter())}
	switch b.Filter {
	case links.NoFilter:
	case links.Counting, links.Denying:
		if in.GetFilterSince() == "" || len(in.GetFilterPrefixes()) == 0 {
			v.Add(field+".filter", "it needs filter_since and filter_prefixes", "write the day on which the filter was installed, and the prefixes that it covers")
		}
		b.Filtered.At = v.ParseDate(field+".filter_since", in.GetFilterSince()).Time()
		b.Prefixes = v.ParsePrefixes(field+".filter_prefixes", in.GetFilterPrefixes())
	default:
		v.Add(field+".filter", Quote(in.GetFilter())+" is not a valid filter", "write counting or denying, or leave it out")
	}
	return b
}
