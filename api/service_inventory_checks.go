package api

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/lib/plaintext"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// checkAgainstCluster returns an error if valid documents do not suit this cluster: a router that
// cannot work with the nodes' AS, a health check that would leak a token, or an import that would
// erase data. The argument docs holds the converted form of the documents in the argument sent, and
// loses the tag importer.UnmergedTag.
func (s *Server) checkAgainstCluster(sent []*pb.Document, docs []inventory.Document) error {
	st := s.ctrl.State()
	v := &convert.Violations{}
	var replaced []*pb.Document
	for _, d := range docs {
		switch d := d.(type) {
		case *inventory.Router:
			v.List = append(v.List, d.CheckSession(s.cfg.ASN)...)
		case *inventory.Scrubber:
			if sendsQueryInClear(d.HealthCheck) {
				v.List = append(v.List, reason.Violation{
					Document: d.Ref().String(), Field: "health_check.url",
					Problem: "its query may hold a token, and would cross the network in clear", Fix: "use https, or remove the query",
				})
			}
		case *inventory.Customer:
			at := slices.Index(d.Tags, importer.UnmergedTag)
			if at < 0 {
				continue
			}
			d.Tags = slices.Concat(d.Tags[:at], d.Tags[at+1:])
			if old, ok := st.Customer(d.ID); ok {
				replaced = append(replaced, convert.DocumentProto(old))
			}
		}
	}
	if len(replaced) == 0 {
		return v.Err()
	}
	losses := importer.Losses(replaced, sent)
	for _, d := range replaced {
		if id := d.GetCustomer().GetId(); len(losses[id]) > 0 {
			v.List = append(v.List, reason.Violation{
				Document: inventory.DocumentRef{Kind: inventory.KindCustomer, Name: id}.String(), Field: "tags",
				Problem: "this import was made without a server, and would erase: " + reason.List(losses[id], strings.Clone),
				Fix:     fmt.Sprintf("import again with --server, or delete the tag %s to apply the document as it is", importer.UnmergedTag),
			})
		}
	}
	return v.Err()
}

func sendsQueryInClear(check inventory.HealthCheck) bool {
	u, err := url.Parse(check.URL)
	return err == nil && plaintext.CheckURL(u, false, "") != nil // An invalid URL is never requested.
}

// refusableDocumentAdvice names the stored routers, upstreams, scrubbers and exceptions that would be
// refused if they were sent again. They keep their stored meaning.
func refusableDocumentAdvice(st *policy.State, clusterASN flowspec.ASN) []*pb.Advice {
	var routers, upstreams, centres, scrubbers, exceptions []string
	for u := range st.Upstreams() {
		if len(st.CheckTags(u)) > 0 {
			upstreams = append(upstreams, u.Name)
		}
		if len(missingSessionCautions(st, u)) > 0 {
			centres = append(centres, u.Name)
		}
	}
	for r := range st.Routers() {
		if len(r.CheckSession(clusterASN)) > 0 {
			routers = append(routers, r.Name)
		}
	}
	for d := range st.Scrubbers() {
		if sendsQueryInClear(d.HealthCheck) {
			scrubbers = append(scrubbers, d.Name)
		}
	}
	isAmbiguous := func(m flowspec.Match) bool { return userinput.CheckConditions(m) != nil }
	for x := range st.Exceptions(st.At()) {
		if slices.ContainsFunc(x.Withdrawal.Matches, isAmbiguous) {
			exceptions = append(exceptions, x.ID())
		}
	}
	return slices.Concat(
		collectorhealth.NewAdvice("router_needs_ibgp", routers,
			"Routers whose documents need iBGP, but which are in another AS than the nodes: %s. "+
				"They drop or leak routes, and tidegate apply refuses these documents. tidegate peers says what to change."),
		collectorhealth.NewAdvice("foreign_tag", upstreams,
			"Upstreams with a tag of another network's AS, which routes from outside may carry: %s. "+
				"tidegate apply refuses these documents. Use a community of your own AS."),
		collectorhealth.NewAdvice("diversion_without_session", centres,
			"Scrubbing centres that lack a session for an address family of their prefixes: %s. "+
				"A diversion of those prefixes is refused. tidegate upstream list says what to change."),
		collectorhealth.NewAdvice("health_check_in_clear", scrubbers,
			"Scrubbers whose health check sends a query, which may hold a token, in clear: %s. "+
				"tidegate apply refuses these documents. Use https, or remove the query."),
		collectorhealth.NewAdvice("ambiguous_exception", exceptions,
			"Exceptions with an ambiguous match, which may spare more traffic than was meant: %s. "+
				"Review them with tidegate mitigation exception list, and add them again."))
}
