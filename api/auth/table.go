package auth

import (
	"slices"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Rights maps each full gRPC method name to its declaration. A method without an entry, or without
// roles, is denied to every role.
type Rights map[string]Method

// Method declares who may call an RPC, and how a node serves it.
type Method struct {
	Roles   []Role
	Forward Forwarding
	// List is true if responses can be large or expensive to build. A node builds only a few of
	// them at a time for one caller.
	List bool
}

// Forwarding says when a follower passes a unary call on to the leader.
type Forwarding int

const (
	// ForwardNever leaves the call to the handler on the node that received it, unless the caller
	// asks for a consistent read.
	ForwardNever Forwarding = iota
	// ForwardIfNeeded runs the handler on the node that received the call, and forwards the call if
	// the handler fails because that node is not the leader, as every write does. A follower can
	// thus reject a malformed request even while there is no leader.
	ForwardIfNeeded
	// ForwardAlways runs the handler only on the leader, because a follower lacks the data or could
	// answer from stale state.
	ForwardAlways
)

// Table returns the declarations of all RPCs. The roles of a forwarded call are checked twice, both
// times for the original caller: by the node that received the call, and by the leader.
func Table() Rights {
	admins := []Role{Admin}
	members := []Role{Member}
	detectors := []Role{Detector}
	readers := []Role{Admin, Operator, Viewer, Approver}
	operators := []Role{Admin, Operator}
	// Package api restricts a customer's calls to that customer's own resources.
	operatorsAndCustomers := []Role{Admin, Operator, Customer}
	readersAndCustomers := []Role{Admin, Operator, Viewer, Approver, Customer}
	// Package policy ensures that the approver is not the requester.
	approvers := []Role{Admin, Approver}
	return Rights{
		// Only detectors may report signals. A signal's source is the caller's name, and names are
		// unique only within a role. An operator with the same name as a detector could otherwise
		// end that detector's attacks.
		pb.SignalService_Report_FullMethodName:        {Roles: detectors},
		pb.SignalService_StreamSignals_FullMethodName: {Roles: detectors},
		pb.SignalService_Preview_FullMethodName:       {Roles: []Role{Admin, Operator, Detector}, Forward: ForwardIfNeeded},
		pb.SignalService_ListTargets_FullMethodName:   {Roles: []Role{Admin, Operator, Detector}, Forward: ForwardIfNeeded},

		pb.MitigationService_Start_FullMethodName:           {Roles: operatorsAndCustomers, Forward: ForwardIfNeeded},
		pb.MitigationService_Extend_FullMethodName:          {Roles: operatorsAndCustomers, Forward: ForwardIfNeeded},
		pb.MitigationService_Withdraw_FullMethodName:        {Roles: operatorsAndCustomers, Forward: ForwardIfNeeded},
		pb.MitigationService_ListExceptions_FullMethodName:  {Roles: readers},
		pb.MitigationService_RemoveException_FullMethodName: {Roles: operators, Forward: ForwardIfNeeded},
		pb.MitigationService_Change_FullMethodName:          {Roles: operators, Forward: ForwardIfNeeded},
		pb.MitigationService_WithdrawAll_FullMethodName:     {Roles: operators, Forward: ForwardIfNeeded},
		pb.MitigationService_Preview_FullMethodName:         {Roles: readersAndCustomers, Forward: ForwardIfNeeded},
		pb.MitigationService_Suggest_FullMethodName:         {Roles: readers},
		pb.MitigationService_Get_FullMethodName:             {Roles: readersAndCustomers},
		pb.MitigationService_List_FullMethodName:            {Roles: readersAndCustomers, List: true},
		pb.MitigationService_Watch_FullMethodName:           {Roles: readersAndCustomers},

		pb.ApprovalService_ListApprovals_FullMethodName: {Roles: readers},
		pb.ApprovalService_GetApproval_FullMethodName:   {Roles: readers, Forward: ForwardAlways, List: true},
		pb.ApprovalService_Approve_FullMethodName:       {Roles: approvers, Forward: ForwardIfNeeded},
		pb.ApprovalService_Reject_FullMethodName:        {Roles: []Role{Admin, Approver, Operator}, Forward: ForwardIfNeeded}, // An operator rejects only its own requests.
		pb.ApprovalService_BreakGlass_FullMethodName:    {Roles: operators, Forward: ForwardIfNeeded},

		// Documents define which addresses are protected and what policies may do without approval.
		// Only admins may change them, although operators may respond to an attack.
		pb.InventoryService_Apply_FullMethodName:         {Roles: admins, Forward: ForwardIfNeeded},
		pb.InventoryService_ApplyParts_FullMethodName:    {Roles: admins},
		pb.InventoryService_Plan_FullMethodName:          {Roles: readers, Forward: ForwardIfNeeded},
		pb.InventoryService_PlanParts_FullMethodName:     {Roles: readers},
		pb.InventoryService_GetDocument_FullMethodName:   {Roles: readersAndCustomers},
		pb.InventoryService_ListDocuments_FullMethodName: {Roles: readersAndCustomers, List: true},
		pb.InventoryService_Lookup_FullMethodName:        {Roles: readersAndCustomers},

		pb.RuleService_ListRules_FullMethodName:    {Roles: readers, List: true},
		pb.RuleService_ListPeers_FullMethodName:    {Roles: readers},
		pb.RuleService_ReleaseRules_FullMethodName: {Roles: operators, Forward: ForwardIfNeeded},

		// A router's report on its rules is stored under the router name in its certificate.
		pb.EvidenceService_ReportEvidence_FullMethodName: {Roles: []Role{Router}},

		// Full transit links can cause an address to be blackholed, so load reports are limited to
		// these roles and attributed by name.
		pb.UpstreamService_ReportLoad_FullMethodName:    {Roles: []Role{Admin, Operator, Detector, Router}, Forward: ForwardAlways},
		pb.UpstreamService_ListUpstreams_FullMethodName: {Roles: readers},
		pb.TransitService_AnalyzeTransit_FullMethodName: {Roles: []Role{Member, Admin, Operator, Viewer, Approver}}, // The leader asks its followers.
		pb.ScrubberService_ListScrubbers_FullMethodName: {Roles: readers},

		pb.TransitService_SendProviderRequest_FullMethodName:  {Roles: operators, Forward: ForwardAlways},
		pb.TransitService_ListProviderRequests_FullMethodName: {Roles: readers, Forward: ForwardAlways},

		pb.ExceptionService_AddException_FullMethodName: {Roles: operators, Forward: ForwardIfNeeded},

		pb.RolloutService_GetTrial_FullMethodName: {Roles: readers},
		pb.RolloutService_SetMode_FullMethodName:  {Roles: operators, Forward: ForwardIfNeeded},

		pb.QualificationService_SetTestRules_FullMethodName:        {Roles: operators, Forward: ForwardIfNeeded},
		pb.QualificationService_FinishQualification_FullMethodName: {Roles: operators, Forward: ForwardIfNeeded},
		pb.QualificationService_GetQualification_FullMethodName:    {Roles: readers},
		pb.AlertService_TestAlert_FullMethodName:                   {Roles: operators, Forward: ForwardAlways},
		pb.LoadService_GetLoad_FullMethodName:                      {Roles: readersAndCustomers},
		pb.LoadService_ListLines_FullMethodName:                    {Roles: readers},

		pb.TrafficService_ListAttacks_FullMethodName: {Roles: readersAndCustomers, List: true},
		pb.TrafficService_GetAttack_FullMethodName:   {Roles: readersAndCustomers},
		pb.TrafficService_GetTraffic_FullMethodName:  {Roles: readersAndCustomers},

		pb.IncidentService_ListIncidents_FullMethodName: {Roles: readersAndCustomers, List: true},
		pb.IncidentService_GetIncident_FullMethodName:   {Roles: readersAndCustomers},
		pb.IncidentService_MarkIncident_FullMethodName:  {Roles: operators},

		pb.DetectionService_GetDetection_FullMethodName:    {Roles: readers},
		pb.DetectionService_ReportCollector_FullMethodName: {Roles: detectors},
		pb.DetectionService_OfferQueries_FullMethodName:    {Roles: detectors},
		pb.DetectionService_ForgetCollector_FullMethodName: {Roles: operators},
		pb.ProbeService_PollProbes_FullMethodName:          {Roles: detectors, Forward: ForwardAlways},

		// Operators may withdraw all mitigations manually, so they may also freeze automatic
		// mitigation to keep the mitigations from restarting.
		pb.ClusterService_Status_FullMethodName:             {Roles: readers},
		pb.ClusterService_Freeze_FullMethodName:             {Roles: operators, Forward: ForwardIfNeeded},
		pb.ClusterService_Unfreeze_FullMethodName:           {Roles: operators, Forward: ForwardIfNeeded},
		pb.ClusterService_QuarantineDetector_FullMethodName: {Roles: operators, Forward: ForwardIfNeeded},
		pb.ClusterService_ReleaseDetector_FullMethodName:    {Roles: operators, Forward: ForwardIfNeeded},
		pb.ClusterService_ListDetectors_FullMethodName:      {Roles: readers},

		// These calls control the cluster itself, including which nodes make its decisions.
		pb.ClusterService_Join_FullMethodName:           {Roles: admins, Forward: ForwardAlways},
		pb.ClusterService_Remove_FullMethodName:         {Roles: admins, Forward: ForwardIfNeeded},
		pb.ClusterService_TransferLeader_FullMethodName: {Roles: admins, Forward: ForwardIfNeeded},
		pb.ClusterService_FinalizeLevel_FullMethodName:  {Roles: admins, Forward: ForwardAlways},
		pb.ClusterService_Backup_FullMethodName:         {Roles: admins},
		pb.ClusterService_GetProfile_FullMethodName:     {Roles: admins},

		// All readers may see the audit log, because it reveals no more than the mitigations, which
		// also show who did what and why.
		pb.AuditService_List_FullMethodName:   {Roles: readers, List: true},
		pb.AuditService_Verify_FullMethodName: {Roles: readers},

		// Creating a token creates a new caller, so only admins may manage tokens.
		pb.TokenService_CreateToken_FullMethodName: {Roles: admins, Forward: ForwardAlways},
		pb.TokenService_ListTokens_FullMethodName:  {Roles: admins},
		pb.TokenService_RevokeToken_FullMethodName: {Roles: admins, Forward: ForwardIfNeeded},

		pb.LinkService_GetLinkSummary_FullMethodName: {Roles: readers, List: true},
		pb.LinkService_ListLinks_FullMethodName:      {Roles: readersAndCustomers, List: true},
		pb.LinkService_GetLink_FullMethodName:        {Roles: readersAndCustomers},
		pb.LinkService_PlanLinks_FullMethodName:      {Roles: operators, Forward: ForwardIfNeeded},
		pb.LinkService_FilterLinks_FullMethodName:    {Roles: operators, Forward: ForwardIfNeeded},
		pb.LinkService_NotifyLinks_FullMethodName:    {Roles: operators, Forward: ForwardIfNeeded},

		pb.CertificateService_ListCertificates_FullMethodName:   {Roles: readers},
		pb.CertificateService_RevokeCertificates_FullMethodName: {Roles: admins, Forward: ForwardIfNeeded},

		// A sign-in link is valid only for the caller's own identity.
		pb.DeskService_CreateLink_FullMethodName:    {Roles: readersAndCustomers},
		pb.DeskService_RevokeSignIns_FullMethodName: {Roles: admins, Forward: ForwardIfNeeded},

		pb.MemberService_Checkpoints_FullMethodName:    {Roles: members},
		pb.MemberService_LocalStatus_FullMethodName:    {Roles: members},
		pb.MemberService_GetSettings_FullMethodName:    {Roles: members},
		pb.MemberService_RelayAlerts_FullMethodName:    {Roles: members},
		pb.MemberService_ConvictRule_FullMethodName:    {Roles: members},
		pb.MemberService_ReportCanary_FullMethodName:   {Roles: members},
		pb.MemberService_WantedRoutes_FullMethodName:   {Roles: members},
		pb.MemberService_SyncCollectors_FullMethodName: {Roles: members},
		pb.HistoryService_SyncHistory_FullMethodName:   {Roles: members},
		pb.MemberService_ShareTraffic_FullMethodName:   {Roles: members},

		"/grpc.health.v1.Health/Check": {Roles: AllRoles()},
		"/grpc.health.v1.Health/List":  {Roles: AllRoles()},
		"/grpc.health.v1.Health/Watch": {Roles: AllRoles()},

		"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      {Roles: readers},
		"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": {Roles: readers},
	}
}

// Allows reports whether role may call the method.
func (r Rights) Allows(fullMethod string, role Role) bool {
	if role == OperatorApprover {
		return r.Allows(fullMethod, Operator) || r.Allows(fullMethod, Approver)
	}
	return slices.Contains(r[fullMethod].Roles, role)
}

// Holders returns a copy of the list of roles that may call the method, for use in error messages.
func (r Rights) Holders(fullMethod string) []Role { return slices.Clone(r[fullMethod].Roles) }
