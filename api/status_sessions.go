package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// sessionRefreshInterval is the age at which the cached session report is refreshed.
	sessionRefreshInterval = time.Second
	// maxSessionReportAge is the age at which a session report is no longer used. A leader
	// refreshes its report regularly, so a report of that age dates from an earlier term as leader.
	maxSessionReportAge = time.Minute
)

// sessionReport is an immutable snapshot of the BGP sessions that nodes reported.
type sessionReport struct {
	queriedAt time.Duration
	clusterSessions
}

// routerReceivesFamily reports whether a router has a session that delivers rules of the family.
func (r *sessionReport) routerReceivesFamily(router, family string) bool {
	up, _ := r.anyRouterReceives([]string{router}, family)
	return up
}

// receiverCache caches which routers have BGP sessions that deliver rules. With it, verdicts do not
// wait for the other nodes, and many verdicts share one query. At most one refresh runs at a time.
type receiverCache struct {
	mu         sync.Mutex     // guards last and refreshing
	last       *sessionReport // nil until the first refresh ends
	refreshing bool
	refreshes  sync.WaitGroup
	// own holds the sessions of this node alone. Every call of localStatus updates it, so it is
	// often newer than the cluster-wide report in the field last.
	own atomic.Pointer[sessionReport]
}

// addDeliveryCautions adds a caution to each verdict whose announced mitigation does not reach all
// its routers. Without it, the detector's operator would assume that all routers mitigate the
// attack. The absence of a caution does not prove delivery.
//
// It must run on the leader, which has applied its own decision. A forwarding follower may not have
// received the mitigation yet.
func (s *signalService) addDeliveryCautions(verdicts []*pb.Verdict) {
	st := s.ctrl.State()
	// Cache the cautions by mitigation ID, because many signals in a batch concern the same attack.
	cautions := map[string]string{}
	// Fetching the report reads the clock and the cluster's members, so do that once for the batch.
	report := sync.OnceValues(s.cachedSessionReport)
	for _, v := range verdicts {
		if v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED && v.GetKind() != pb.VerdictKind_VERDICT_KIND_MERGED {
			continue
		}
		text, known := cautions[v.GetMitigation()]
		if !known {
			id := (&convert.Violations{}).ParseMitigationID("mitigation", v.GetMitigation())
			if m, ok := st.Mitigation(id); ok && m.Announced() {
				text = s.deliveryCaution(st, m, report)
			}
			cautions[v.GetMitigation()] = text
		}
		v.Caution = text
	}
}

// deliveryCaution returns a warning that names the routers which do not receive m, according to the
// cached session report. It returns "" if all routers receive m, or if there is no recent report.
func (s *Server) deliveryCaution(st *policy.State, m *policy.Mitigation, report func() (*sessionReport, time.Duration)) string {
	names := unquarantinedRouters(st, m, st.Receivers(m))
	if len(names) == 0 || len(m.Rules) == 0 {
		return fmt.Sprintf("%s is committed, but there is no router to receive it", convert.FormatID(m.ID))
	}
	h, age := report()
	if h == nil {
		return ""
	}
	own, family := s.receivers.own.Load(), convert.FamilyName(m.Family())
	ownIsNewer := own != nil && own.queriedAt > h.queriedAt
	missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return h.routerReceivesFamily(name, family) || ownIsNewer && own.routerReceivesFamily(name, family)
	})
	if len(missing) == 0 {
		return ""
	}
	text := fmt.Sprintf("%s is committed, but no router receives it: no node announces %s rules to %s", convert.FormatID(m.ID), m.Family(), strings.Join(missing, ", "))
	if len(missing) < len(names) {
		text = fmt.Sprintf("%s does not reach %s: no node announces %s rules there", convert.FormatID(m.ID), strings.Join(missing, ", "), m.Family())
	}
	since := "less than 1s"
	if age >= time.Second {
		since = age.Truncate(time.Second).String()
	}
	text += fmt.Sprintf(" (as of %s ago)", since)
	if len(h.unreachable) > 0 {
		text += fmt.Sprintf(", as far as is known: %s did not answer", strings.Join(h.unreachable, ", "))
	}
	return text
}

// cachedSessionReport returns the latest session report and its age, or nil if there is no recent
// report. It does not block. If the report is older than sessionRefreshInterval, it starts a
// background refresh for later callers.
func (s *Server) cachedSessionReport() (*sessionReport, time.Duration) {
	h, now := &s.receivers, s.deps.Elapsed()
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.refreshing && (h.last == nil || now-h.last.queriedAt >= sessionRefreshInterval) {
		h.refreshing = true
		h.refreshes.Go(func() { s.refreshSessionReport(now) })
	}
	last := h.last
	own := h.own.Load()
	ownIsNewer := own != nil && (last == nil || own.queriedAt > last.queriedAt)
	if ownIsNewer && len(s.otherMembers()) == 0 {
		last = own // In a single-node cluster, this node's own report is complete.
	}
	if last == nil || now-last.queriedAt >= maxSessionReportAge {
		return nil, 0
	}
	return last, now - last.queriedAt
}

// refreshSessionReport queries all nodes for their sessions and caches the result.
func (s *Server) refreshSessionReport(now time.Duration) {
	last := &sessionReport{now, collectSessions(s.queryAllNodes(context.Background(), wanted.Part{}))}
	h := &s.receivers
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = last
	h.refreshing = false
}
