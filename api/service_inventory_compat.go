package api

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// An apply replaces whole documents, so an older CLI would erase the fields that it does not know.
// The node that receives a call from such a CLI therefore fills in those fields from the stored
// documents. A field that is added to an existing kind of document must also be handled in this
// file.

// callerClusterLevel returns the cluster level (feature version) that the calling CLI supports, according
// to its user agent. It returns LevelMax for forwarded calls and for other clients. CLIs of level 5
// and below state no level, and count as level 5.
func callerClusterLevel(ctx context.Context) policy.Level {
	if by, err := authenticatedCaller(ctx); err != nil || by.Via != "" {
		return policy.LevelMax
	}
	agent := strings.Join(metadata.ValueFromIncomingContext(ctx, "user-agent"), "")
	if strings.HasPrefix(agent, "tidegate ") {
		return policy.LevelOutcome
	}
	var level policy.Level
	if _, err := fmt.Sscanf(agent, "tidegate/level%d", &level); err != nil {
		return policy.LevelMax
	}
	return level
}

// refuseOlderCLIIfBehind returns a NotLeaderError if the caller is an older CLI and this node lags
// behind. The CLI then tries another node, instead of having its documents filled in from outdated
// state.
func (s *inventoryService) refuseOlderCLIIfBehind(ctx context.Context) error {
	leader, leads, known := s.ctrl.Leader()
	status := s.ctrl.Status()
	current := leads || (status.CaughtUp && status.Behind == "")
	if current || callerClusterLevel(ctx) >= policy.LevelMax {
		return nil
	}
	return &controller.NotLeaderError{Leader: leader, Known: known}
}

// keepFieldsUnknownToCLI copies stored values into docs for the fields that the calling CLI is too
// old to know. It returns the IDs of the customers for which the request is ambiguous: a CLI of
// cluster level 5 knows some of the copied fields, and may have omitted them in order to remove
// them.
func (s *inventoryService) keepFieldsUnknownToCLI(ctx context.Context, docs []*pb.Document) (ambiguous []string) {
	level := callerClusterLevel(ctx)
	if level >= policy.LevelMax {
		return nil
	}
	st := s.ctrl.State()
	stored := func(kind inventory.DocumentKind, name string) *pb.Document {
		if d, ok := st.Document(inventory.DocumentRef{Kind: kind, Name: name}); ok {
			return convert.DocumentProto(d)
		}
		return nil
	}
	knowsLevel5 := slices.ContainsFunc(docs, hasLevel5Fields)
	for _, d := range docs {
		if c := d.GetCustomer(); c != nil {
			c.ConnectionCapacity = stored(inventory.KindCustomer, c.GetId()).GetCustomer().GetConnectionCapacity()
		}
		if u := d.GetUpstream(); u != nil {
			old := stored(inventory.KindUpstream, u.GetName()).GetUpstream()
			u.MergeRules = old.GetMergeRules()
			u.Diverts = old.GetDiverts()
		}
		if level >= policy.LevelLine {
			continue
		}
		if c := d.GetCustomer(); c != nil {
			c.Probe = stored(inventory.KindCustomer, c.GetId()).GetCustomer().GetProbe()
		}
		if level >= policy.LevelIncident {
			continue
		}
		if r := d.GetRouter(); r != nil {
			old := stored(inventory.KindRouter, r.GetName()).GetRouter()
			r.Provider = old.GetProvider()
			r.TestPrefixes = old.GetTestPrefixes()
		}
		if u := d.GetUpstream(); u != nil {
			u.Flowspec = stored(inventory.KindUpstream, u.GetName()).GetUpstream().GetFlowspec()
		}
		if c := d.GetCustomer(); c != nil {
			keepCustomerFields(c, stored(inventory.KindCustomer, c.GetId()).GetCustomer(), knowsLevel5)
			if !knowsLevel5 && hasLevel5Fields(d) {
				ambiguous = append(ambiguous, c.GetId())
			}
		}
	}
	return ambiguous
}

// warnOfKeptFields adds a caution to plan which says that stored fields of the given customers were
// kept; see keepFieldsUnknownToCLI. The plan may be nil.
func warnOfKeptFields(plan *pb.Plan, customers []string) {
	const named = 5 // customers to name, as an import may have thousands
	if plan == nil || len(customers) == 0 {
		return
	}
	plan.Cautions = append(plan.Cautions, "the stored detection, circuit and packet_capacity of "+format.ListAtMost(customers, named)+
		" are kept, because this older CLI may not support these fields. To remove them, use the current CLI")
}

// keepCustomerFields copies the fields that an older CLI may not know from the stored customer to
// c. The fields introduced at cluster level 5 are copied only for imported customers, and only if
// the request uses none of them. A level 5 CLI removes such a field by omitting it, and cannot
// otherwise be told apart from a level 4 CLI.
func keepCustomerFields(c, stored *pb.Customer, knowsLevel5 bool) {
	c.Ports = stored.GetPorts()
	imported := slices.ContainsFunc(c.GetTags(), func(tag string) bool { return strings.HasPrefix(tag, "import-") })
	if imported && !knowsLevel5 {
		c.PacketCapacity = stored.GetPacketCapacity()
		c.Circuit = stored.GetCircuit()
		c.Detection = stored.GetDetection()
	}
}

func hasLevel5Fields(d *pb.Document) bool {
	c := d.GetCustomer()
	return c.GetPacketCapacity() != "" || c.GetCircuit() != nil || c.GetDetection() != nil || d.GetPolicy().GetRequire() == string(inventory.RequireProposal)
}
