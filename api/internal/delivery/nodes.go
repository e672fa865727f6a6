package delivery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// NodeStatus holds one member's response to a LocalStatus call. The fields node and speaker are nil
// if the member did not respond.
type NodeStatus struct {
	Member  controller.Member
	Node    *pb.Node
	Speaker *pb.SpeakerStatus
	// Evidence holds the rule reports that the member has received from routers.
	Evidence []*pb.RouterReport
	Counters []*pb.CounterSource
	// TruncatedAfter is the last route key in the response if more routes follow. Otherwise it is
	// empty.
	TruncatedAfter flowspec.Key
	// LastResponse is when an unreachable member last responded. It is zero if the member has not
	// responded since this node started.
	LastResponse time.Time
	// Detail describes why the member did not respond.
	Detail string
	// Leader is the ID of the leader that the member knows, or empty if it knows none.
	Leader string
	Term   uint64
}

// DescribeUnreachable returns a message that states why the member did not respond, and when it
// last did.
func (n *NodeStatus) DescribeUnreachable() string {
	if n.LastResponse.IsZero() {
		return "does not answer (" + n.Detail + "), and has not answered since this node started"
	}
	return "does not answer (" + n.Detail + "); it last answered at " + n.LastResponse.UTC().Format(time.RFC3339)
}

// WarnOfDuplicateBGPIdentities adds a warning to the status and sessions of each node that shares a
// BGP source address or router ID with another node, because routers cannot distinguish such nodes.
func WarnOfDuplicateBGPIdentities(nodes []NodeStatus) {
	for i := range nodes {
		n := &nodes[i]
		for j := range nodes {
			text := ""
			switch o := &nodes[j]; {
			case i == j || n.Node == nil || o.Node == nil:
			case sharedBGPSource(n.Node, o.Node).address != "":
				s := sharedBGPSource(n.Node, o.Node)
				text = fmt.Sprintf("shares the BGP address %s with %s: a router keeps a session with only one of them; "+
					"give each node its own bgp.%s",
					s.address, o.Member.ID, s.key)
			case n.Node.GetRouterId() != "" && n.Node.GetRouterId() == o.Node.GetRouterId():
				text = fmt.Sprintf("shares the BGP router ID %s with %s: a router may treat them as one peer; "+
					"give each node its own bgp.router_id",
					n.Node.GetRouterId(), o.Member.ID)
			}
			if text == "" {
				continue
			}
			n.Node.Detail = strings.TrimPrefix(n.Node.GetDetail()+"; "+text, "; ")
			for _, p := range n.Speaker.GetPeers() {
				p.Caution = strings.TrimPrefix(p.GetCaution()+"; the node "+text, "; ")
			}
			break
		}
	}
}

// bgpSource is a source address of a node's BGP sessions, with its key in the bgp section of the
// node's config file.
type bgpSource struct{ key, address string }

// sharedBGPSource returns a BGP source address of node a that node b also uses, or the zero value
// if there is none.
func sharedBGPSource(a, b *pb.Node) bgpSource {
	all := bgpSources(b)
	for _, s := range bgpSources(a) {
		if s.address != "" && slices.ContainsFunc(all, func(o bgpSource) bool { return o.address == s.address }) {
			return s
		}
	}
	return bgpSource{}
}

func bgpSources(n *pb.Node) []bgpSource {
	return []bgpSource{
		{"local_address", n.GetBgpAddress()},
		{"local_address_ipv6", n.GetBgpAddressIpv6()},
		{"rtbh_address", n.GetRtbhAddress()},
		{"rtbh_address_ipv6", n.GetRtbhAddressIpv6()},
		{"upstream_address", n.GetUpstreamAddress()},
		{"upstream_address_ipv6", n.GetUpstreamAddressIpv6()},
	}
}

// LastContact records when each member last responded, so that the status can show since when a
// member has been unreachable.
type LastContact struct {
	mu          sync.Mutex // guards the fields below
	respondedAt map[string]time.Time
	// failed holds the members whose latest status query failed.
	failed map[string]failedQuery
}

// failedQuery records when and why a status query to a member failed.
type failedQuery struct {
	at     time.Duration // time on the monotonic clock Deps.Elapsed
	detail string
}

// unreachableTTL is how long a member is assumed to remain unreachable after a failed query. During
// that time, queries for the later pages of a rule list skip the member.
const unreachableTTL = 5 * time.Second

// RecordFailure records that a member did not respond.
func (h *LastContact) RecordFailure(node, detail string, now time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failed == nil {
		h.failed = make(map[string]failedQuery)
	}
	if f, ok := h.failed[node]; !ok || now-f.at >= unreachableTTL {
		// Do not extend a recent failure, because the member may have been skipped instead of
		// queried.
		h.failed[node] = failedQuery{now, detail}
	}
}

// RecentFailure reports whether a query to the member failed within unreachableTTL, and returns the
// description of that failure.
func (h *LastContact) RecentFailure(node string, now time.Duration) (detail string, silent bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f, ok := h.failed[node]
	return f.detail, ok && now-f.at < unreachableTTL
}

// RecordResponse records that node answered at time t.
func (h *LastContact) RecordResponse(node string, t time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.respondedAt == nil {
		h.respondedAt = make(map[string]time.Time)
	}
	h.respondedAt[node] = t
	delete(h.failed, node)
}

// LastResponse returns when the member last responded, or the zero time if it has not responded
// since this node started.
func (h *LastContact) LastResponse(node string) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.respondedAt[node]
}

// DescribeCallFailure returns a short description of why a call to another node failed. The
// transport's own error text is long and unhelpful to users.
func DescribeCallFailure(ctx context.Context, err error) string {
	st := status.Convert(err)
	switch text := st.Message(); {
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded), st.Code() == codes.DeadlineExceeded:
		return "no answer in time"
	case strings.Contains(text, "connection refused"):
		return "the connection was refused"
	case strings.Contains(text, "timeout"), strings.Contains(text, "deadline exceeded"):
		return "no answer in time"
	case strings.Contains(text, "EOF"), strings.Contains(text, "connection reset"), strings.Contains(text, "broken pipe"):
		return "the connection broke"
	case strings.Contains(text, "authentication handshake failed"), strings.Contains(text, "remote error: tls"):
		// The cases above cover handshakes that failed because of the network.
		return "TLS handshake failed: one side rejected the other's certificate"
	case strings.Contains(text, "no route to host"), strings.Contains(text, "unreachable"):
		return "no route to host"
	case strings.Contains(text, "no such host"):
		return "cannot resolve its host name"
	case st.Code() == codes.Unauthenticated:
		return "it does not recognise this node as a cluster member"
	case st.Code() == codes.Unavailable:
		return "the connection broke"
	default:
		return "the call failed with " + st.Code().String()
	}
}
