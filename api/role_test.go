package api_test

import (
	"context"
	"crypto/tls"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// rolesByMethod lists the roles that may call each RPC, with one character per role in the order of
// auth.AllRoles: m member, a admin, o operator, v viewer, d detector, p approver, c customer, r
// router. A dot means that the role is denied. An f in place of the c means that the call is
// filtered to the customer's own data. Each such RPC has cases in
// TestCustomerSeesOnlyOwnDataInEveryRPC.
var rolesByMethod = map[string]string{
	"/tidegate.v1.SignalService/Report":                              "....d...",
	"/tidegate.v1.SignalService/StreamSignals":                       "....d...",
	"/tidegate.v1.SignalService/Preview":                             ".ao.d...",
	"/tidegate.v1.SignalService/ListTargets":                         ".ao.d...",
	"/tidegate.v1.MitigationService/Start":                           ".ao...f.",
	"/tidegate.v1.MitigationService/Preview":                         ".aov.pf.",
	"/tidegate.v1.MitigationService/Suggest":                         ".aov.p..",
	"/tidegate.v1.MitigationService/Get":                             ".aov.pf.",
	"/tidegate.v1.MitigationService/List":                            ".aov.pf.",
	"/tidegate.v1.MitigationService/Watch":                           ".aov.pf.",
	"/tidegate.v1.MitigationService/Extend":                          ".ao...f.",
	"/tidegate.v1.MitigationService/ListExceptions":                  ".aov.p..",
	"/tidegate.v1.MitigationService/RemoveException":                 ".ao.....",
	"/tidegate.v1.ExceptionService/AddException":                     ".ao.....",
	"/tidegate.v1.AlertService/TestAlert":                            ".ao.....",
	"/tidegate.v1.LoadService/GetLoad":                               ".aov.pf.",
	"/tidegate.v1.LoadService/ListLines":                             ".aov.p..",
	"/tidegate.v1.MitigationService/Withdraw":                        ".ao...f.",
	"/tidegate.v1.MitigationService/Change":                          ".ao.....",
	"/tidegate.v1.MitigationService/WithdrawAll":                     ".ao.....",
	"/tidegate.v1.ApprovalService/ListApprovals":                     ".aov.p..",
	"/tidegate.v1.ApprovalService/GetApproval":                       ".aov.p..",
	"/tidegate.v1.ApprovalService/Approve":                           ".a...p..",
	"/tidegate.v1.ApprovalService/Reject":                            ".ao..p..",
	"/tidegate.v1.ApprovalService/BreakGlass":                        ".ao.....",
	"/tidegate.v1.InventoryService/Plan":                             ".aov.p..",
	"/tidegate.v1.InventoryService/Apply":                            ".a......",
	"/tidegate.v1.InventoryService/PlanParts":                        ".aov.p..",
	"/tidegate.v1.InventoryService/ApplyParts":                       ".a......",
	"/tidegate.v1.InventoryService/GetDocument":                      ".aov.pf.",
	"/tidegate.v1.InventoryService/ListDocuments":                    ".aov.pf.",
	"/tidegate.v1.InventoryService/Lookup":                           ".aov.pf.",
	"/tidegate.v1.RuleService/ListRules":                             ".aov.p..",
	"/tidegate.v1.RuleService/ListPeers":                             ".aov.p..",
	"/tidegate.v1.RuleService/ReleaseRules":                          ".ao.....",
	"/tidegate.v1.EvidenceService/ReportEvidence":                    ".......r",
	"/tidegate.v1.QualificationService/SetTestRules":                 ".ao.....",
	"/tidegate.v1.QualificationService/FinishQualification":          ".ao.....",
	"/tidegate.v1.QualificationService/GetQualification":             ".aov.p..",
	"/tidegate.v1.RolloutService/GetTrial":                           ".aov.p..",
	"/tidegate.v1.RolloutService/SetMode":                            ".ao.....",
	"/tidegate.v1.ScrubberService/ListScrubbers":                     ".aov.p..",
	"/tidegate.v1.UpstreamService/ReportLoad":                        ".ao.d..r",
	"/tidegate.v1.UpstreamService/ListUpstreams":                     ".aov.p..",
	"/tidegate.v1.TransitService/AnalyzeTransit":                     "maov.p..",
	"/tidegate.v1.TrafficService/ListAttacks":                        ".aov.pf.",
	"/tidegate.v1.TrafficService/GetAttack":                          ".aov.pf.",
	"/tidegate.v1.IncidentService/ListIncidents":                     ".aov.pf.",
	"/tidegate.v1.IncidentService/GetIncident":                       ".aov.pf.",
	"/tidegate.v1.IncidentService/MarkIncident":                      ".ao.....",
	"/tidegate.v1.TrafficService/GetTraffic":                         ".aov.pf.",
	"/tidegate.v1.ClusterService/Status":                             ".aov.p..",
	"/tidegate.v1.ClusterService/Freeze":                             ".ao.....",
	"/tidegate.v1.ClusterService/Unfreeze":                           ".ao.....",
	"/tidegate.v1.ClusterService/QuarantineDetector":                 ".ao.....",
	"/tidegate.v1.ClusterService/ReleaseDetector":                    ".ao.....",
	"/tidegate.v1.ClusterService/ListDetectors":                      ".aov.p..",
	"/tidegate.v1.TokenService/CreateToken":                          ".a......",
	"/tidegate.v1.TokenService/ListTokens":                           ".a......",
	"/tidegate.v1.TokenService/RevokeToken":                          ".a......",
	"/tidegate.v1.CertificateService/ListCertificates":               ".aov.p..",
	"/tidegate.v1.CertificateService/RevokeCertificates":             ".a......",
	"/tidegate.v1.DeskService/CreateLink":                            ".aov.pc.",
	"/tidegate.v1.DeskService/RevokeSignIns":                         ".a......",
	"/tidegate.v1.LinkService/GetLinkSummary":                        ".aov.p..",
	"/tidegate.v1.LinkService/ListLinks":                             ".aov.pf.",
	"/tidegate.v1.LinkService/GetLink":                               ".aov.pf.",
	"/tidegate.v1.LinkService/PlanLinks":                             ".ao.....",
	"/tidegate.v1.LinkService/FilterLinks":                           ".ao.....",
	"/tidegate.v1.TransitService/SendProviderRequest":                ".ao.....",
	"/tidegate.v1.TransitService/ListProviderRequests":               ".aov.p..",
	"/tidegate.v1.LinkService/NotifyLinks":                           ".ao.....",
	"/tidegate.v1.MemberService/LocalStatus":                         "m.......",
	"/tidegate.v1.MemberService/GetSettings":                         "m.......",
	"/tidegate.v1.MemberService/RelayAlerts":                         "m.......",
	"/tidegate.v1.MemberService/ConvictRule":                         "m.......",
	"/grpc.health.v1.Health/Check":                                   "maovdpcr",
	"/grpc.health.v1.Health/List":                                    "maovdpcr",
	"/grpc.health.v1.Health/Watch":                                   "maovdpcr",
	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      ".aov.p..",
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": ".aov.p..",
	"/tidegate.v1.AuditService/List":                                 ".aov.p..",
	"/tidegate.v1.AuditService/Verify":                               ".aov.p..",
	"/tidegate.v1.MemberService/ReportCanary":                        "m.......",
	"/tidegate.v1.MemberService/WantedRoutes":                        "m.......",
	"/tidegate.v1.MemberService/ShareTraffic":                        "m.......",
	"/tidegate.v1.MemberService/SyncCollectors":                      "m.......",
	"/tidegate.v1.HistoryService/SyncHistory":                        "m.......",
	"/tidegate.v1.DetectionService/GetDetection":                     ".aov.p..",
	"/tidegate.v1.DetectionService/OfferQueries":                     "....d...",
	"/tidegate.v1.DetectionService/ReportCollector":                  "....d...",
	"/tidegate.v1.DetectionService/ForgetCollector":                  ".ao.....",
	"/tidegate.v1.ProbeService/PollProbes":                           "....d...",
	"/tidegate.v1.ClusterService/Join":                               ".a......",
	"/tidegate.v1.ClusterService/Remove":                             ".a......",
	"/tidegate.v1.ClusterService/TransferLeader":                     ".a......",
	"/tidegate.v1.ClusterService/FinalizeLevel":                      ".a......",
	"/tidegate.v1.MemberService/Checkpoints":                         "m.......",
	"/tidegate.v1.ClusterService/Backup":                             ".a......",
	"/tidegate.v1.ClusterService/GetProfile":                         ".a......",
}

// isListed reports whether rolesByMethod lets a role call a method. The combined role has no column,
// because it must have exactly the rights of its two parts.
func isListed(method string, role auth.Role) bool {
	if role == auth.OperatorApprover {
		return isListed(method, auth.Operator) || isListed(method, auth.Approver)
	}
	return rolesByMethod[method][slices.Index(auth.AllRoles(), role)] != '.'
}

// TestEveryRPCEnforcesItsRoles calls every RPC of the running server as every role, and compares
// the outcome with rolesByMethod. It also fails if a registered RPC has no entry in that table, or
// an entry has no RPC.
func TestEveryRPCEnforcesItsRoles(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	// This mitigation gives Watch something to send.
	startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.9")
	info := l.nodes["n1"].server.GRPC(&tls.Config{MinVersion: tls.VersionTLS13}).GetServiceInfo()
	found := make(map[string]grpc.MethodInfo)
	for service, s := range info {
		for _, m := range s.Methods {
			found["/"+service+"/"+m.Name] = m
		}
	}
	var names, rows []string
	for n := range found {
		names = append(names, n)
	}
	for n := range rolesByMethod {
		rows = append(rows, n)
	}
	slices.Sort(names)
	slices.Sort(rows)
	if diff := cmp.Diff(rows, names); diff != "" {
		t.Fatalf("RPCs (-rolesByMethod +server):\n%s", diff)
	}
	for _, role := range auth.AllRoles() {
		name := callerName(role)
		conn := l.dial("n1", role, name)
		for _, method := range names {
			t.Run(string(role)+method, func(t *testing.T) {
				// A dot denies the role. The request is empty, so an allowed call may fail with any
				// code other than PermissionDenied and Unauthenticated.
				want := isListed(method, role)
				err := callEmpty(t, conn, method, found[method])
				code := status.Code(err)
				if got := code != codes.PermissionDenied && code != codes.Unauthenticated; got != want {
					t.Errorf("%s calls %s: allowed = %v (error %v), want %v", role, method, got, err, want)
				}
				if !want && !strings.Contains(status.Convert(err).Message(), string(role)+"/"+name+" may not call") {
					t.Errorf("error message = %q, want it to contain \"%s/%s may not call\"", status.Convert(err).Message(), role, name)
				}
			})
		}
	}
}

// callerName returns a valid caller name for role.
func callerName(role auth.Role) string {
	if role == auth.Customer {
		return "uni-a/someone"
	}
	return "someone"
}

// callEmpty calls a method with an empty request and returns the error of the first response.
func callEmpty(t *testing.T, conn *grpc.ClientConn, method string, m grpc.MethodInfo) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if !m.IsClientStream && !m.IsServerStream {
		return conn.Invoke(ctx, method, &emptypb.Empty{}, &emptypb.Empty{})
	}
	st, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: m.IsClientStream, ServerStreams: m.IsServerStream}, method)
	if err != nil {
		return err
	}
	if err := st.SendMsg(&emptypb.Empty{}); err != nil {
		t.Logf("%s: send: %v", method, err) // RecvMsg returns the actual status.
	}
	if !m.IsServerStream { // The server responds only after the last message.
		if err := st.CloseSend(); err != nil {
			return err
		}
	}
	return st.RecvMsg(&emptypb.Empty{})
}

// TestAuthTableMatchesExpectedRoles compares auth.Table with rolesByMethod without starting a
// server, so that a changed entry fails under its method's name.
func TestAuthTableMatchesExpectedRoles(t *testing.T) {
	table := auth.Table()
	for method := range rolesByMethod {
		t.Run(method, func(t *testing.T) {
			for _, role := range auth.AllRoles() {
				if got, want := table.Allows(method, role), isListed(method, role); got != want {
					t.Errorf("auth.Table() allows role %s = %t, want %t", role, got, want)
				}
			}
		})
	}
	for method := range table {
		if _, ok := rolesByMethod[method]; !ok {
			t.Errorf("auth.Table() has %s, which is missing from rolesByMethod", method)
		}
	}
	if table.Allows("/tidegate.v1.MitigationService/Unheard", auth.Admin) {
		t.Error("Allows(unknown method, admin) = true, want false")
	}
}

// TestOnlyMembersMayCallOnBehalfOfOthers checks that only a member may call on behalf of another
// principal, with exactly one valid identity and a hop count of 1, and that the call then has that
// principal's permissions. InvalidArgument means that the empty request passed authorization.
func TestOnlyMembersMayCallOnBehalfOfOthers(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	start := pb.MitigationService_Start_FullMethodName
	report := pb.SignalService_Report_FullMethodName
	local := pb.MemberService_LocalStatus_FullMethodName
	// The field role is the role in the caller's certificate. The fields behalf and hop are the
	// values of the two forwarding headers.
	for _, row := range []struct {
		name   string
		role   auth.Role
		behalf []string
		hop    []string
		method string
		want   codes.Code
	}{
		{"member for an operator", auth.Member, []string{"operator/alice"}, []string{"1"}, start, codes.InvalidArgument},
		{"member for a detector", auth.Member, []string{"detector/fnm"}, []string{"1"}, report, codes.OK},
		{"member for a viewer that starts", auth.Member, []string{"viewer/eve"}, []string{"1"}, start, codes.PermissionDenied},
		{"member for a detector that starts", auth.Member, []string{"detector/fnm"}, []string{"1"}, start, codes.PermissionDenied},
		{"member for itself", auth.Member, nil, nil, start, codes.PermissionDenied},
		{"member for another member", auth.Member, []string{"member/n1"}, []string{"1"}, local, codes.PermissionDenied},
		{"member for nobody", auth.Member, nil, []string{"1"}, local, codes.PermissionDenied},
		{"member without a hop", auth.Member, []string{"operator/alice"}, nil, start, codes.PermissionDenied},
		{"member with a second hop", auth.Member, []string{"operator/alice"}, []string{"2"}, start, codes.PermissionDenied},
		{"member for two", auth.Member, []string{"operator/alice", "admin/root"}, []string{"1"}, start, codes.PermissionDenied},
		{"member for an unknown role", auth.Member, []string{"god/zeus"}, []string{"1"}, start, codes.PermissionDenied},
		{"member for a strange name", auth.Member, []string{"operator/a b"}, []string{"1"}, start, codes.PermissionDenied},
		{"detector for an operator", auth.Detector, []string{"operator/alice"}, []string{"1"}, start, codes.PermissionDenied},
		{"detector for another detector", auth.Detector, []string{"detector/other"}, []string{"1"}, report, codes.PermissionDenied},
		{"detector with a hop", auth.Detector, nil, []string{"1"}, report, codes.PermissionDenied},
		{"admin for an operator", auth.Admin, []string{"operator/alice"}, []string{"1"}, start, codes.PermissionDenied},
		{"member for a customer", auth.Member, []string{"customer/uni-a/bob"}, []string{"1"}, start, codes.InvalidArgument},
		{"member for a customer without a name", auth.Member, []string{"customer/uni-a"}, []string{"1"}, start, codes.PermissionDenied},
		{"member for a customer with too many", auth.Member, []string{"customer/uni-a/bob/eve"}, []string{"1"}, start, codes.PermissionDenied},
		{"viewer for an admin", auth.Viewer, []string{"admin/root"}, []string{"1"}, start, codes.PermissionDenied},
	} {
		t.Run(row.name, func(t *testing.T) {
			md := metadata.MD{auth.OnBehalfOf: row.behalf, auth.Hop: row.hop}
			ctx := metadata.NewOutgoingContext(t.Context(), md)
			err := l.dial("n1", row.role, "n2").Invoke(ctx, row.method, &emptypb.Empty{}, &emptypb.Empty{})
			if got := status.Code(err); got != row.want {
				t.Errorf("status code = %v (error %v), want %v", got, err, row.want)
			}
		})
	}
}
