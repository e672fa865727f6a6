package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/scope"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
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
	if out.GetCustomer() == "" {
		out.Targets = convert.PrefixText(targets)
		proto.Merge(out, s.measuredLoad(ctx, targets, last))
		return out, nil
	}
	c, ok := st.Customer(inventory.CustomerID(out.GetCustomer()))
	if !ok {
		return nil, apierror.WithReason(codes.NotFound, apierror.ReasonNotFound, "there is no customer "+convert.Quote(out.GetCustomer())).Err()
	}
	if len(targets) > 0 {
		own := space.Intersect(impact.OwnPrefixes(st, c), targets)
		if len(own) == 0 {
			return nil, scope.NotVisibleToCustomerError(fmt.Sprintf("%s is not in the address space of customer %s", space.List(targets), c.ID))
		}
		targets = own
	}
	return out, s.addCustomerLoad(ctx, out, st, c, targets, last)
}

// addCustomerLoad adds the traffic to the targets, the line's state and the diagnosis of customer c
// to out. Without targets, it adds the traffic to all of the customer's addresses.
func (s *loadService) addCustomerLoad(
	ctx context.Context, out *pb.GetLoadResponse, st *policy.State, c *inventory.Customer, targets []netip.Prefix, last time.Duration,
) (err error) {
	wait, cancel := withDiagnosisReserve(ctx)
	defer cancel()
	var facts health.CustomerFacts
	var transit sync.WaitGroup
	transit.Go(func() { facts.Upstreams = s.transitCircuits(wait) })

	out.CustomerName = c.Name
	out.CapacityBitsPerSecond = 8 * float64(c.Bottleneck())
	out.Missing, facts.SharedCircuitFull = s.congestionWarnings(wait, c)
	status := s.lineStatusFunc(st)(c)
	out.Line = status.assessment
	if who, _ := auth.CallerFrom(ctx); who.Role != auth.Customer {
		out.Unprobed = status.unprobed.String()
	}
	whole, own := out, impact.OwnPrefixes(st, c)
	if len(targets) > 0 {
		// The diagnosis needs the load of the whole line too.
		whole = &pb.GetLoadResponse{CapacityBitsPerSecond: out.GetCapacityBitsPerSecond(), Line: out.GetLine()}
		out.Targets = convert.PrefixText(targets)
		proto.Merge(out, s.measuredLoad(wait, targets, last))
	}
	whole.Targets = convert.PrefixText(own)
	proto.Merge(whole, s.measuredLoad(wait, own, last))
	if bits, known := s.estimateDeliveredLoad(st, string(c.ID), whole.GetBitsPerSecond()); known && whole.BitsPerSecond != nil {
		whole.DeliveredBitsPerSecond = new(min(bits, cmp.Or(whole.GetCapacityBitsPerSecond(), bits)))
	}
	if impact.IsNearlyFull(whole.GetDeliveredBitsPerSecond(), whole.GetCapacityBitsPerSecond()) {
		status.confirmProbeLoss()
	}
	transit.Wait()
	facts.Load = whole
	out.Diagnosis, err = s.diagnose(ctx, st, c, facts)
	return err
}

// congestionWarnings returns the signs of congestion that the customer's own flows do not show:
// discards on its port, and a full shared circuit. The warnings reveal nothing about individual
// other customers.
func (s *loadService) congestionWarnings(ctx context.Context, c *inventory.Customer) (out []string, sharedCircuitFull bool) {
	if discards := s.deps.Collectors.PortLoad(string(c.ID)).GetDiscardShare(); discards >= noticeableDiscards {
		out = append(out, "the customer's port discards "+format.Percent(discards)+" of the packets, according to its counters")
	}
	if c.Circuit.Name == "" {
		return out, false
	}
	ctx, cancel := context.WithTimeout(ctx, impactTimeout)
	defer cancel()
	all := s.cachedLineLoads(ctx)
	if all.GetUnknown() != "" {
		out = append(out, "the load of the shared circuit is not fully known")
	}
	for _, l := range s.withDeliveredLoad(s.ctrl.State(), all.GetLines()) {
		if l.GetCircuit() == c.Circuit.Name && impact.IsNearlyFull(cmp.Or(l.GetDeliveredBitsPerSecond(), l.GetBitsPerSecond()), l.GetCapacityBitsPerSecond()) {
			return append(out, "the circuit that this customer shares with others is full"), true
		}
	}
	return out, false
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

const (
	// loadTimeout is the timeout for the queries of one cache refresh.
	loadTimeout = 20 * time.Second
	// liveLoadTTL is how long a result from a collector is reused. It equals the period that the
	// result describes.
	liveLoadTTL = 10 * time.Second
	// diskLoadTTL replaces liveLoadTTL for a flow store on disk, whose queries are more expensive.
	diskLoadTTL = 30 * time.Second
	// maxCachedLoads limits the number of entries in a loadCache, which bounds both its memory and
	// the number of waiting queries.
	maxCachedLoads = 64
)

// loadCache shares flow store results between callers and refreshes them in the background, so that
// live pages of the web UI neither multiply the queries nor wait for them. It runs one refresh at a
// time, to leave the flow store's capacity to attack detection.
type loadCache[T any] struct {
	limiter  *analyzer.Limiter
	querying sync.Mutex

	mu      sync.Mutex // guards entries, and their fields
	entries map[string]*cachedLoad[T]
}

type cachedLoad[T any] struct {
	value   *T
	unknown string // why value is nil
	at      time.Time
	// refreshed is closed when the running refresh ends. It is nil if no refresh is running.
	refreshed chan struct{}
}

func newLoadCache[T any](deps *Deps) *loadCache[T] {
	return &loadCache[T]{limiter: analyzer.NewLimiter(deps.Now, deps.Logger), entries: map[string]*cachedLoad[T]{}}
}

// get returns the cached result for key, or nil and the reason why there is none. It starts a
// background refresh if the result is older than its TTL. If the result is missing or older than
// twice the TTL, get waits for the refresh until ctx ends. The caller must not modify the result.
func (c *loadCache[T]) get(ctx context.Context, s *Server, key string, query func(context.Context) (*T, error)) (*T, string) {
	fresh := diskLoadTTL
	if _, live := s.deps.Flows.(flow.Live); live {
		fresh = liveLoadTTL
	}
	now := s.deps.Now()
	outdated := func(e *cachedLoad[T]) bool { return now.Sub(e.at).Abs() > 2*fresh }

	c.mu.Lock()
	defer c.mu.Unlock()
	full := len(c.entries) >= maxCachedLoads
	maps.DeleteFunc(c.entries, func(_ string, e *cachedLoad[T]) bool { return e.refreshed == nil && (full || outdated(e)) })
	e := c.entries[key]
	if e == nil {
		if len(c.entries) >= maxCachedLoads {
			return nil, "too many queries are waiting for the flow store"
		}
		e = &cachedLoad[T]{}
		c.entries[key] = e
	}
	if e.refreshed == nil && now.Sub(e.at) > fresh {
		e.refreshed = make(chan struct{})
		go c.refreshEntry(context.WithoutCancel(ctx), s, e, query)
	}
	if !outdated(e) {
		return e.value, e.unknown
	}
	refreshed := e.refreshed
	c.mu.Unlock()
	select {
	case <-refreshed:
	case <-ctx.Done():
	}
	c.mu.Lock()
	if outdated(e) {
		return nil, "the flow store has not answered yet"
	}
	return e.value, e.unknown
}

func (c *loadCache[T]) refreshEntry(ctx context.Context, s *Server, e *cachedLoad[T], query func(context.Context) (*T, error)) {
	c.querying.Lock()
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	value, unknown := analyzer.RunQuery(ctx, c.limiter, func() (*T, error) { return query(ctx) })
	c.querying.Unlock()

	c.mu.Lock()
	defer c.mu.Unlock()
	close(e.refreshed)
	*e = cachedLoad[T]{value: value, unknown: unknown, at: s.deps.Now()}
}

// estimateDeliveredLoad estimates how many bits per second of the offered load pass the customer's
// active rules. The second result is false if rules drop traffic but the remaining load has not
// been estimated yet.
func (s *loadService) estimateDeliveredLoad(st *policy.State, customer string, offered float64) (bits float64, known bool) {
	known = true
	for m := range st.ActiveOf(inventory.CustomerID(customer)) {
		e := s.deps.Traffic.Effects().OfMitigation(m.ID)
		if e.LineBits > 0 {
			return min(offered, e.LineBits), true
		}
		known = known && e.DroppedBits == 0
	}
	return offered, known
}

// withDeliveredLoad returns copies of lines with the delivered load filled in, sorted by descending
// utilisation.
func (s *loadService) withDeliveredLoad(st *policy.State, lines []*pb.LineLoad) (out []*pb.LineLoad) {
	circuits := map[string]float64{}
	unknown := map[string]bool{}
	for _, l := range lines {
		if c, ok := st.Customer(inventory.CustomerID(l.GetCustomer())); ok && l.GetCircuit() == "" {
			bits, known := s.estimateDeliveredLoad(st, l.GetCustomer(), l.GetBitsPerSecond())
			circuits[c.Circuit.Name] += bits
			unknown[c.Circuit.Name] = unknown[c.Circuit.Name] || !known
		}
	}
	used := map[*pb.LineLoad]float64{}
	for _, cached := range lines {
		l := proto.CloneOf(cached)
		bits, known := s.estimateDeliveredLoad(st, l.GetCustomer(), l.GetBitsPerSecond())
		if name := l.GetCircuit(); name != "" {
			bits = circuits[name]
			known = !unknown[name]
		}
		if capacity := l.GetCapacityBitsPerSecond(); capacity > 0 {
			used[l] = bits / capacity
			bits = min(bits, capacity)
		}
		if known {
			l.DeliveredBitsPerSecond = &bits
		}
		out = append(out, l)
	}
	slices.SortStableFunc(out, func(a, b *pb.LineLoad) int { return cmp.Compare(used[b], used[a]) })
	return out
}
