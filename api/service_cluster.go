package api

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/detect/rollout"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type clusterService struct {
	pb.UnimplementedClusterServiceServer
	*Server
}

type memberService struct {
	pb.UnimplementedMemberServiceServer
	*Server
}

// Status returns the status of the cluster, combining this node's state with the status of every
// member.
func (s *clusterService) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	nodes := s.queryAllNodes(ctx, wanted.Part{})
	delivery.WarnOfDuplicateBGPIdentities(nodes)
	st := s.ctrl.State()
	out := &pb.StatusResponse{
		Cluster: s.cfg.Cluster, Term: s.ctrl.Status().Term, ActiveMitigations: uint32(st.ActiveCount()),
		Customers: uint32(st.CustomerCount()), Links: uint32(st.LinkCount()), Rules: uint32(st.RuleCount()), Read: s.readInfo(st),
		Freeze: convert.FreezeProto(st), PendingApprovals: uint32(st.AwaitingCount()), BreakGlassMitigations: uint32(st.UnapprovedCount()),
		Level: uint32(st.Level()), StillCarried: s.staleRuleNodesFromStatuses(nodes),
	}
	out.Qualifications = convert.Qualifications(st, s.deps.Now())
	for q := range st.Quarantines() {
		out.Quarantines = append(out.Quarantines, convert.QuarantineProto(&q))
	}
	if summary := s.deps.Collectors.Summary(st); summary.GetCollectors() > 0 {
		out.Detection = summary
		out.Advice = rollout.Advice(st, s.deps.Collectors.Detectors())
	}
	out.Advice = append(out.Advice, rollout.OutdatedDefaults(st)...)
	out.Advice = append(out.Advice, s.clockAdvice()...)
	out.Advice = append(out.Advice, rollout.UnboundDetectors(st)...)
	if s.deps.Settings != nil {
		out.Advice = append(out.Advice, s.deps.Settings.Gaps()...)
	}
	out.Advice = append(out.Advice, refusableDocumentAdvice(st, s.cfg.ASN)...)
	if s.deps.History.Failing() {
		node := s.ctrl.Status().NodeID
		text := fmt.Sprintf("Node %s cannot write its incident history. Check its disk and its log.", node)
		out.Advice = append(out.Advice, &pb.Advice{Kind: "history_failing", Text: text, Names: []string{node}})
	}
	leader, _, known := s.ctrl.Leader()
	if known {
		out.Leader = leader.ID
	}
	for _, n := range nodes {
		// If this node knows no leader, use the one that another node reports.
		reportsCurrentLeader := n.Leader != "" && n.Term >= out.GetTerm()
		if !known && reportsCurrentLeader && n.Leader != s.ctrl.Status().NodeID {
			out.Leader, out.Term = n.Leader, n.Term
		}
		node := n.Node
		if node == nil {
			node = &pb.Node{Voter: !slices.Contains(s.ctrl.Status().Nonvoters, n.Member.ID), Detail: n.DescribeUnreachable()}
		}
		// The ID and addresses come from the membership list, regardless of the node's response.
		node.Id = n.Member.ID
		node.RaftAddress = n.Member.RaftAddress
		node.ApiAddress = n.Member.APIAddress
		node.Answered = n.Node != nil
		out.Nodes = append(out.Nodes, node)
	}
	return out, nil
}

// LocalStatus returns the status of this node and its speaker, without contacting other nodes.
func (s *memberService) LocalStatus(_ context.Context, req *pb.LocalStatusRequest) (*pb.LocalStatusResponse, error) {
	return s.localStatus(routeSelectionFrom(req)), nil
}

// Unready returns the reasons why a node should not receive requests, or nil if it is ready. A node
// whose BGP speaker is drained or unreachable can still make decisions, but counts as unready
// because it does not announce rules. Of the speaker status, Unready reads only the fields Out and
// Lost.
func Unready(c interface {
	Leader() (m controller.Member, self, known bool)
	Status() controller.Status
}, speaker *wanted.Status,
) []string {
	var reasons []string
	st := c.Status()
	if !st.Serving {
		reasons = append(reasons, "not serving: "+st.StoppedBecause)
	}
	switch _, _, known := c.Leader(); {
	case st.Removed != "":
		return append(reasons, st.Removed)
	case st.Joining || st.Waiting != "":
		return append(reasons, cmp.Or(st.Waiting, "waiting to join the cluster: run tidegate cluster join"))
	case !known:
		reasons = append(reasons, "no leader is known")
	}
	if !st.CaughtUp {
		reasons = append(reasons, "not caught up with a leader since startup")
	}
	if st.Behind != "" {
		reasons = append(reasons, st.Behind)
	}
	if speaker.Out != nil {
		reasons = append(reasons, drainText(speaker.Out))
	}
	if speaker.Lost != "" {
		reasons = append(reasons, speaker.Lost)
	}
	return reasons
}

// routeSelectionFrom returns the selection of routes that a LocalStatus request asks for.
func routeSelectionFrom(req *pb.LocalStatusRequest) wanted.Part {
	if !req.GetWithRules() {
		return wanted.Part{}
	}
	p := wanted.Part{After: flowspec.Key(req.GetAfter()), Until: flowspec.Key(req.GetUntil()), Most: int(req.GetMost()), Router: req.GetRouter()}
	for _, k := range req.GetKeys() {
		p.Keys = append(p.Keys, flowspec.Key(k))
	}
	if p.Most == 0 {
		p.Most = math.MaxInt // A request without a limit selects all routes.
	}
	return p
}

// localStatusRequestFor returns the LocalStatus request for the routes that p selects. It is the
// inverse of routeSelectionFrom.
func localStatusRequestFor(p wanted.Part) *pb.LocalStatusRequest {
	out := &pb.LocalStatusRequest{
		WithRules: p.Most > 0, After: []byte(p.After), Until: []byte(p.Until), Most: uint32(min(p.Most, math.MaxUint32)), Router: p.Router,
	}
	for _, k := range p.Keys {
		out.Keys = append(out.Keys, []byte(k))
	}
	return out
}

// mostUrgentProblem describes the most urgent problem of a node and its speaker, or returns "".
func mostUrgentProblem(node *controller.Status, speaker *wanted.Status) string {
	return cmp.Or(node.StoppedBecause, node.Waiting, node.Detail, speaker.Late, ignoredSettingsText(speaker.Waiting), node.Warning)
}

// localStatus returns the status of this node and its speaker, including the routes that p selects.
// It also caches the speaker's sessions in s.receivers.
func (s *Server) localStatus(p wanted.Part) *pb.LocalStatusResponse {
	st, speaker := s.ctrl.Status(), s.ctrl.SpeakerStatus(p)
	node := &pb.Node{
		Id: st.NodeID, Leader: st.Leader, Voter: st.Voter, Answered: true, Detail: mostUrgentProblem(&st, &speaker),
		AppliedIndex: uint64(st.AppliedIndex), CommitIndex: uint64(st.CommitIndex),
		LeaseRemaining: convert.DurationProto(st.LeaseRemaining),
		Version:        s.cfg.Version, Serving: st.Serving, Started: convert.TimeProto(st.Started), SessionsWanted: uint32(len(speaker.Sessions)),
	}
	node.Unready = strings.Join(Unready(s.ctrl, &speaker), "; ")
	node.Out = drainProto(st.NodeID, speaker.Out)
	node.Level = uint32(policy.LevelMax)
	node.Starting = st.Starting
	node.Joining = st.Joining
	node.Removed = st.Removed
	node.Asn, node.RouterId = uint32(s.cfg.ASN), addressText(s.cfg.RouterID)
	node.BgpAddress, node.BgpAddressIpv6 = addressText(s.cfg.BGPAddress), addressText(s.cfg.BGPIPv6)
	node.RtbhAddress, node.RtbhAddressIpv6 = addressText(s.cfg.RTBHAddress), addressText(s.cfg.RTBHIPv6)
	node.UpstreamAddress, node.UpstreamAddressIpv6 = addressText(s.cfg.UpstreamAddress), addressText(s.cfg.UpstreamIPv6)
	for _, m := range s.ctrl.Members() {
		if m.ID == st.NodeID {
			// A join stores the raft address that the node reports, so it must be the configured one.
			node.RaftAddress, node.ApiAddress = cmp.Or(st.RaftAddress, m.RaftAddress), m.APIAddress
		}
	}
	if c := s.deps.Certificate; c != nil {
		node.CertificateEnds, node.CertificateProblem = convert.TimeProto(c.Expires()), c.Problem()
		node.CertificateSerial, node.CertificateWarnings = c.Serial(), s.certificateWarnings()
	}
	if s.deps.AuditFiles != nil {
		_, node.AuditFile = s.deps.AuditFiles.Written()
	}
	if st.SinceLeaderContact >= 0 {
		// A negative value means that the node has had no contact with a leader.
		node.SinceLeaderContact = convert.DurationProto(st.SinceLeaderContact)
	}
	out := &pb.SpeakerStatus{Node: st.NodeID, Revision: speaker.Revision, LeaseRemaining: convert.DurationProto(st.LeaseRemaining), Out: node.GetOut()}
	out.Unconfirmed = UnconfirmedProto(speaker.Unconfirmed)
	for i := range speaker.Sessions {
		session := &speaker.Sessions[i]
		if session.State == wanted.SessionEstablished {
			node.SessionsEstablished++
		}
		peer := peerProto(st.NodeID, session)
		peer.Out = speaker.Out != nil
		doc, _ := s.ctrl.State().Document(inventory.DocumentRef{Kind: inventory.KindRouter, Name: session.Router.Name})
		if router, ok := doc.(*inventory.Router); ok && peer.GetCaution() == "" {
			peer.Caution = router.Caution(s.cfg.ASN)
		}
		out.Peers = append(out.Peers, peer)
		for i := range session.Routes {
			r := &session.Routes[i]
			state, detail := ruleState(r)
			out.Rules = append(out.Rules, &pb.RuleOnSessionByKey{Key: delivery.RuleKeyHex(r.Key), Session: &pb.RuleOnSession{
				Node: st.NodeID, Router: session.Router.Name, State: state, Since: convert.TimeProto(r.Since), Detail: detail,
			}})
		}
	}
	s.receivers.Own.Store(&delivery.SessionReport{QueriedAt: s.deps.Elapsed(), ClusterSessions: delivery.CollectSessions([]delivery.NodeStatus{{Speaker: out}})})
	answer := &pb.LocalStatusResponse{Node: node, Speaker: out, Cut: []byte(speaker.Cut), Term: st.Term}
	if leader, _, known := s.ctrl.Leader(); known {
		answer.Leader = leader.ID
	}
	if p.Most > 0 {
		if speaker.Cut != "" {
			p.Until = speaker.Cut
		}
		answer.Evidence, answer.IncompleteEvidence = s.routerCounters.Reports(s.deps.Elapsed(), p)
	}
	answer.CounterSources = s.routerCounters.Sources(st.NodeID, s.deps.Elapsed(), s.deps.Now())
	return answer
}

func peerProto(node string, in *wanted.SessionStatus) *pb.Peer {
	out := &pb.Peer{
		Node: node, Router: in.Router.Name, Address: in.Router.Address.String(), Asn: uint32(in.Router.ASN),
		State: string(in.State), Since: convert.TimeProto(in.Since), LastError: in.LastError,
		Carries:   in.Router.Carries.String(),
		RulesSent: uint32(in.Sent), RulesWanted: uint32(in.Wanted), OverBudget: uint32(in.OverBudget), Refused: uint32(in.Refused),
	}
	for _, f := range in.Families {
		out.Families = append(out.Families, convert.FamilyName(f))
	}
	out.Caution = missingFamiliesText(in)
	if in.Limited != "" {
		out.Caution = strings.TrimPrefix(out.GetCaution()+"; "+in.Limited, "; ")
	}
	return out
}

// ignoredSettingsText returns a warning that the speaker is older than the node and ignores the
// given settings. It returns "" if there are no such settings.
func ignoredSettingsText(settings []string) string {
	if len(settings) == 0 {
		return ""
	}
	return "the speaker runs an older version and ignores " + strings.Join(settings, ", ") +
		": stop and start this node while the other nodes announce the rules"
}

// missingFamiliesText returns a warning, with a remedy, about the address families that a session
// should carry but the router does not offer. It returns "" if none is missing.
func missingFamiliesText(s *wanted.SessionStatus) string {
	var names, words []string
	for _, f := range s.Lacking() {
		names, words = append(names, f.String()), append(words, convert.FamilyName(f))
	}
	if len(names) == 0 {
		return ""
	}
	kind := "FlowSpec"
	if s.Router.Carries == wanted.RTBH || s.Router.Carries == wanted.Upstream {
		kind = "unicast"
	}
	return fmt.Sprintf("the router does not offer %[1]s %[2]s, so it receives no such rules: "+
		"enable %[1]s %[2]s on the router's session with tidegate, or remove %[3]s from families in its document",
		strings.Join(names, " and "), kind, strings.Join(words, " and "))
}

// drainText returns a message, without a final period, which says that an operator has withdrawn
// all routes from a node's sessions, and by whom and why if that is known.
func drainText(o *wanted.Out) string {
	text := "out: all routes are withdrawn from this node's sessions until tidegate speaker resume is run on it"
	if o.By != "" {
		text += fmt.Sprintf("; requested by %s at %s: %s", o.By, o.Since.UTC().Format(time.RFC3339), o.Reason)
	}
	return joinTextAndReason(text, o.Trouble)
}

// drainProto returns the API form of an operator's request to withdraw all routes of a node. It
// returns nil if the node is not drained.
func drainProto(node string, o *wanted.Out) *pb.SpeakerOut {
	if o == nil {
		return nil
	}
	return &pb.SpeakerOut{Node: node, Since: convert.TimeProto(o.Since), By: o.By, Reason: o.Reason, Trouble: o.Trouble}
}

// ruleState converts the speaker's state of a route on one session into the API's rule state and an
// optional explanation.
func ruleState(r *wanted.RouteStatus) (state pb.RuleState, detail string) {
	switch r.State {
	case wanted.RouteQueued, wanted.RoutePaced, wanted.RouteSending:
		return pb.RuleState_RULE_STATE_COMMITTED, unsentRuleDetail(r)
	case wanted.RouteSent:
		return pb.RuleState_RULE_STATE_SENT, ""
	case wanted.RouteSuperseded:
		return pb.RuleState_RULE_STATE_SENT, joinTextAndReason("being replaced", r.Detail)
	case wanted.RouteWithdrawing:
		return pb.RuleState_RULE_STATE_SENT, joinTextAndReason("being withdrawn", r.Detail)
	case wanted.RouteRefused:
		return pb.RuleState_RULE_STATE_REFUSED, r.Detail
	case wanted.RouteOverBudget:
		return pb.RuleState_RULE_STATE_OVER_BUDGET, cmp.Or(r.Detail, "the router's budget is used up")
	case wanted.RouteExpired:
		return pb.RuleState_RULE_STATE_COMMITTED, "not announced: the rule's lifetime or the node's lease has expired"
	case wanted.RouteOut:
		return pb.RuleState_RULE_STATE_COMMITTED, "not announced: an operator has drained the node"
	case wanted.RouteNoSession:
		return pb.RuleState_RULE_STATE_NO_SESSION, "the session is not established"
	case wanted.RouteNoFamily:
		return pb.RuleState_RULE_STATE_NO_SESSION, "the session does not carry the rule's address family"
	default:
		return pb.RuleState_RULE_STATE_UNKNOWN, "the speaker reports state " + convert.Quote(string(r.State))
	}
}

// unsentRuleDetail explains why a rule has not been sent yet. It returns "" if the rule is about to
// be sent.
func unsentRuleDetail(r *wanted.RouteStatus) string {
	switch {
	case !r.Since.IsZero():
		return "the rule's previous action stays announced until the new one is sent"
	case r.State == wanted.RoutePaced:
		return "delayed by the router's limit on rules per second"
	default:
		return ""
	}
}

// joinTextAndReason returns "text: why", or text alone if why is empty.
func joinTextAndReason(text, why string) string {
	if why == "" {
		return text
	}
	return text + ": " + why
}

func newNodeStatus(m controller.Member, l *pb.LocalStatusResponse) delivery.NodeStatus {
	return delivery.NodeStatus{
		Member: m, Node: l.GetNode(), Speaker: l.GetSpeaker(), TruncatedAfter: flowspec.Key(l.GetCut()), Leader: l.GetLeader(), Term: l.GetTerm(),
		Evidence: slices.Concat(l.GetEvidence(), l.GetIncompleteEvidence()), Counters: l.GetCounterSources(),
	}
}

// queryAllNodes queries the status of all members concurrently, including the routes that p
// selects, and waits up to StatusTimeout. It returns one result per member, in membership order.
// This node's own status is read locally and is always included.
func (s *Server) queryAllNodes(caller context.Context, p wanted.Part) []delivery.NodeStatus {
	ctx, cancel := context.WithTimeout(caller, s.cfg.StatusTimeout)
	defer cancel()
	members, self := s.ctrl.Members(), s.ctrl.Status().NodeID
	if !slices.ContainsFunc(members, func(m controller.Member) bool { return m.ID == self }) {
		// This node is not a member, and its status reports why.
		members = append(members, controller.Member{ID: self})
	}
	out := make([]delivery.NodeStatus, len(members))
	var all sync.WaitGroup
	for i, m := range members {
		if m.ID != self {
			all.Go(func() {
				out[i] = s.queryNode(ctx, m, p)
				if out[i].Speaker == nil && caller.Err() == nil {
					// Record the failure only if the caller is still waiting. A cancelled call says
					// nothing about the member.
					s.lastContact.RecordFailure(m.ID, out[i].Detail, s.deps.Elapsed())
				}
			})
		}
	}
	defer all.Wait()
	// Read the local status on this goroutine, where the interceptor can recover from a panic.
	for i, m := range members {
		if m.ID == self {
			out[i] = newNodeStatus(m, s.localStatus(p))
		}
	}
	return out
}

// queryNode queries the status of another member. If the member responds, it records the time of
// the response.
func (s *Server) queryNode(ctx context.Context, m controller.Member, p wanted.Part) delivery.NodeStatus {
	if detail, silent := s.lastContact.RecentFailure(m.ID, s.deps.Elapsed()); silent && p.After != "" {
		// The member failed a moment ago, so do not wait for it again on every page.
		return delivery.NodeStatus{Member: m, LastResponse: s.lastContact.LastResponse(m.ID), Detail: detail}
	}
	l, err := s.callLocalStatus(ctx, m, p)
	if err != nil {
		// The transport error is long and unhelpful to users, so it is only logged.
		s.log.DebugContext(ctx, "member does not answer", "node", m.ID, "error", err)
		return delivery.NodeStatus{Member: m, LastResponse: s.lastContact.LastResponse(m.ID), Detail: delivery.DescribeCallFailure(ctx, err)}
	}
	s.lastContact.RecordResponse(m.ID, s.deps.Now())
	return newNodeStatus(m, l)
}

func (s *Server) callLocalStatus(ctx context.Context, m controller.Member, p wanted.Part) (*pb.LocalStatusResponse, error) {
	conn, err := s.dialMember(m)
	if err != nil {
		return nil, err
	}
	l, err := pb.NewMemberServiceClient(conn).LocalStatus(ctx, localStatusRequestFor(p))
	if err == nil && (l.GetNode() == nil || l.GetSpeaker() == nil) {
		return nil, status.Error(status.Code(err), "the response is empty")
	}
	return l, err
}

// addressText returns the text form of a, or "" if a is the zero address.
func addressText(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}

// unreachableNodes returns the members in nodes that did not respond.
func unreachableNodes(nodes []delivery.NodeStatus) []*pb.SilentNode {
	var out []*pb.SilentNode
	for _, n := range nodes {
		if n.Speaker == nil {
			out = append(out, &pb.SilentNode{Node: n.Member.ID, Since: convert.TimeProto(n.LastResponse), Detail: n.Detail})
		}
	}
	return out
}

type alertService struct {
	pb.UnimplementedAlertServiceServer
	*Server
}

// TestAlert sends a test alert from the leader, because the leader also sends the real alerts.
func (s *alertService) TestAlert(ctx context.Context, req *pb.TestAlertRequest) (*pb.TestAlertResponse, error) {
	severity := cmp.Or(req.GetSeverity(), "info")
	if !slices.Contains([]string{"info", "warning", "page"}, severity) {
		v := &convert.Violations{}
		v.Add("severity", convert.Quote(severity)+" is not a severity", "write info, warning or page")
		return nil, v.Err()
	}
	who, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	leader, _, _ := s.ctrl.Leader()
	out := &pb.TestAlertResponse{Node: leader.ID}
	if s.deps.TestAlert != nil {
		out.Deliveries = s.deps.TestAlert(ctx, severity, who.Principal().Who())
	}
	return out, nil
}

// Freeze suspends automatic mitigation by policies.
func (s *clusterService) Freeze(ctx context.Context, req *pb.FreezeRequest) (*pb.FreezeResponse, error) {
	v := &convert.Violations{}
	out, err := s.submitRequest(ctx, v, req, &decide.FreezeRequest{Duration: v.ParseDuration("duration", req.GetDuration(), false)})
	if err != nil {
		return nil, err
	}
	return &pb.FreezeResponse{Freeze: convert.FreezeProto(s.ctrl.State()), Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// Unfreeze resumes automatic mitigation by policies.
func (s *clusterService) Unfreeze(ctx context.Context, req *pb.UnfreezeRequest) (*pb.UnfreezeResponse, error) {
	out, err := s.submitRequest(ctx, &convert.Violations{}, req, &decide.UnfreezeRequest{})
	if err != nil {
		return nil, err
	}
	return &pb.UnfreezeResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// QuarantineDetector quarantines a detector, so that its signals are observed but not acted on.
func (s *clusterService) QuarantineDetector(ctx context.Context, req *pb.QuarantineDetectorRequest) (*pb.QuarantineDetectorResponse, error) {
	v := &convert.Violations{}
	v.ValidateDetectorName(req.GetDetector())
	out, err := s.submitRequest(ctx, v, req, &decide.QuarantineRequest{Source: req.GetDetector(), Duration: v.ParseDuration("duration", req.GetDuration(), false)})
	if err != nil {
		return nil, err
	}
	return &pb.QuarantineDetectorResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// ReleaseDetector ends the quarantine of a detector.
func (s *clusterService) ReleaseDetector(ctx context.Context, req *pb.ReleaseDetectorRequest) (*pb.ReleaseDetectorResponse, error) {
	v := &convert.Violations{}
	v.ValidateDetectorName(req.GetDetector())
	out, err := s.submitRequest(ctx, v, req, &decide.ReleaseRequest{Source: req.GetDetector()})
	if err != nil {
		return nil, err
	}
	return &pb.ReleaseDetectorResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// ListDetectors returns the detectors that started active mitigations or are quarantined, sorted by
// name.
func (s *clusterService) ListDetectors(context.Context, *pb.ListDetectorsRequest) (*pb.ListDetectorsResponse, error) {
	st := s.ctrl.State()
	out := &pb.ListDetectorsResponse{Read: s.readInfo(st)}
	most, _ := st.Safeguards().MostOfSource()
	quarantined := map[string]*pb.Quarantine{}
	for q := range st.Quarantines() {
		quarantined[q.Source] = convert.QuarantineProto(&q)
	}
	for name := range st.Sources() {
		mitigations, rules := st.StartedBy(name)
		out.Detectors = append(out.Detectors, &pb.DetectorStatus{
			Name: name, Mitigations: uint32(mitigations), Rules: uint32(rules), Most: uint32(most), Quarantine: quarantined[name],
		})
	}
	slices.SortFunc(out.Detectors, func(a, b *pb.DetectorStatus) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return out, nil
}
