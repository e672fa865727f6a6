package api

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// These are the default, minimum and maximum period of a load chart. The minimum gives 30 data
	// points, and the maximum is the period that a collector retains.
	defaultLoadChart = time.Hour
	minLoadChart     = 5 * time.Minute
	maxLoadChart     = 12 * time.Hour
	// defaultLines is the default number of customer lines that ListLines returns. That many fit on
	// one screen.
	defaultLines = 10
	// noticeableDiscards is the packet loss ratio at which TCP slows down markedly.
	noticeableDiscards = 0.001

	noFlowStore = "this node has no flow store"
)

type loadService struct {
	pb.UnimplementedLoadServiceServer
	*Server
}

// GetLoad returns the traffic to a customer or an address, whether or not it is under attack.
func (s *loadService) GetLoad(ctx context.Context, req *pb.GetLoadRequest) (*pb.GetLoadResponse, error) {
	v := &convert.Violations{}
	last := cmp.Or(v.ParseDuration("last", req.GetLast(), false), defaultLoadChart)
	if last < minLoadChart || last > maxLoadChart {
		v.Add("last", "it is out of range", "write a duration from 5m to 12h")
	}
	var targets []netip.Prefix
	if req.GetTarget() != "" {
		targets = v.ParsePrefixes("target", []string{req.GetTarget()})
	} else if req.GetCustomer() == "" {
		v.Add("customer", "it is missing", "name a customer, an address or a prefix")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	out := &pb.GetLoadResponse{Customer: cmp.Or(req.GetCustomer(), ownerOfTarget(st, targets)), Read: s.readInfo(st)}
	if out.GetCustomer() != "" {
		c, ok := st.Customer(inventory.CustomerID(out.GetCustomer()))
		if !ok {
			return nil, WithReason(codes.NotFound, ReasonNotFound, "there is no customer "+convert.Quote(out.GetCustomer())).Err()
		}
		out.CustomerName = c.Name
		out.CapacityBitsPerSecond = 8 * float64(c.Bottleneck())
		own := impact.OwnPrefixes(st, c)
		if len(targets) > 0 {
			own = space.Intersect(own, targets)
		}
		if len(own) == 0 && len(targets) > 0 {
			return nil, notVisibleToCustomerError(fmt.Sprintf("%s is not in the address space of customer %s", space.List(targets), c.ID))
		}
		targets = own
		out.Missing = s.congestionWarnings(ctx, c)
		status := s.lineStatusFunc(st)(c)
		out.Line = status.assessment
		if who, _ := auth.CallerFrom(ctx); who.Role != auth.Customer {
			out.Unprobed = status.unprobed.String()
		}
	}
	out.Targets = convert.PrefixText(targets)
	proto.Merge(out, s.measuredLoad(ctx, targets, last))
	wholeLine := req.GetTarget() == "" && out.BitsPerSecond != nil
	if bits, known := s.estimateDeliveredLoad(st, out.GetCustomer(), out.GetBitsPerSecond()); known && wholeLine {
		out.DeliveredBitsPerSecond = new(min(bits, cmp.Or(out.GetCapacityBitsPerSecond(), bits)))
	}
	return out, nil
}

// congestionWarnings returns the signs of congestion that the customer's own flows do not show:
// discards on its port, and a full shared circuit. The warnings reveal nothing about individual
// other customers.
func (s *loadService) congestionWarnings(ctx context.Context, c *inventory.Customer) []string {
	var out []string
	if discards := s.deps.Collectors.PortLoad(string(c.ID)).GetDiscardShare(); discards >= noticeableDiscards {
		out = append(out, "the customer's port discards "+format.Percent(discards)+" of the packets, according to its counters")
	}
	if c.Circuit.Name == "" {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, impactTimeout)
	defer cancel()
	all := s.cachedLineLoads(ctx)
	if all.GetUnknown() != "" {
		out = append(out, "the load of the shared circuit is not fully known")
	}
	for _, l := range s.withDeliveredLoad(s.ctrl.State(), all.GetLines()) {
		if l.GetCircuit() == c.Circuit.Name && impact.IsNearlyFull(cmp.Or(l.GetDeliveredBitsPerSecond(), l.GetBitsPerSecond()), l.GetCapacityBitsPerSecond()) {
			out = append(out, "the circuit that this customer shares with others is full")
		}
	}
	return out
}

// ownerOfTarget returns the ID of the customer whose link or official prefix contains the first
// target, or "" if there is none.
func ownerOfTarget(st *policy.State, targets []netip.Prefix) string {
	if len(targets) == 0 {
		return ""
	}
	if link, ok := linkContaining(st, targets[0]); ok {
		return link.Name
	}
	if _, c, ok := st.Owner(targets[0]); ok {
		return string(c.ID)
	}
	return ""
}

// measuredLoad returns the fields of a GetLoad response that come from the flow store. The result
// may be cached, so the caller must not modify it.
func (s *loadService) measuredLoad(ctx context.Context, targets []netip.Prefix, last time.Duration) *pb.GetLoadResponse {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok {
		return &pb.GetLoadResponse{Unknown: noFlowStore}
	}
	if len(targets) == 0 {
		return &pb.GetLoadResponse{Unknown: "the customer has no addresses of its own"}
	}
	ctx, cancel := context.WithTimeout(ctx, suggestTimeout)
	defer cancel()
	cache := s.loadCache
	if who, _ := auth.CallerFrom(ctx); who.Role == auth.Customer {
		cache = s.customerLoadCache
	}
	load, unknown := cache.get(ctx, s.Server, fmt.Sprint(targets, last), func(ctx context.Context) (*pb.GetLoadResponse, error) {
		return impact.DescribeLoad(ctx, store, targets, last, s.deps.Now())
	})
	if unknown != "" {
		return &pb.GetLoadResponse{Unknown: unknown}
	}
	return load
}

// ListLines returns the customer access lines with the highest utilisation.
func (s *loadService) ListLines(ctx context.Context, req *pb.ListLinesRequest) (*pb.ListLinesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, suggestTimeout)
	defer cancel()
	all := s.cachedLineLoads(ctx)
	shown := min(len(all.GetLines()), cmp.Or(int(req.GetLimit()), defaultLines))
	return &pb.ListLinesResponse{Lines: s.withDeliveredLoad(s.ctrl.State(), all.GetLines())[:shown], Unknown: all.GetUnknown(), Sampled: all.GetSampled(), Read: s.readInfo(s.ctrl.State())}, nil
}

// cachedLineLoads returns the loads of customers' access lines from the cached flow store query.
// The caller must not modify the result.
func (s *loadService) cachedLineLoads(ctx context.Context) *pb.ListLinesResponse {
	if s.deps.Flows == nil {
		return &pb.ListLinesResponse{Unknown: noFlowStore}
	}
	all, unknown := s.lineCache.get(ctx, s.Server, "", func(ctx context.Context) (*pb.ListLinesResponse, error) {
		return impact.FullestLines(ctx, s.deps.Flows, s.ctrl.State(), s.deps.Now())
	})
	return cmp.Or(all, &pb.ListLinesResponse{Unknown: unknown})
}
