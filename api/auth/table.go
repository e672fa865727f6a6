package auth

import (
	"slices"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Rights maps each full gRPC method name to the roles that may call it. A method without an entry
// is denied to every role.
type Rights map[string][]Role

// Table returns the role table for all RPCs. A forwarded call is checked against it twice, both
// times with the original caller's role: by the node that received the call, and by the leader.
func Table() Rights {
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
		pb.SignalService_Report_FullMethodName:        {Detector},
		pb.SignalService_StreamSignals_FullMethodName: {Detector},
		pb.SignalService_Preview_FullMethodName:       {Admin, Operator, Detector},
		pb.SignalService_ListTargets_FullMethodName:   {Admin, Operator, Detector},

		pb.MitigationService_Start_FullMethodName:           operatorsAndCustomers,
		pb.MitigationService_Extend_FullMethodName:          operatorsAndCustomers,
		pb.MitigationService_Withdraw_FullMethodName:        operatorsAndCustomers,
		pb.MitigationService_ListExceptions_FullMethodName:  readers,
		pb.MitigationService_RemoveException_FullMethodName: operators,
		pb.MitigationService_Change_FullMethodName:          operators,
		pb.MitigationService_WithdrawAll_FullMethodName:     operators,
		pb.MitigationService_Preview_FullMethodName:         readersAndCustomers,
		pb.MitigationService_Suggest_FullMethodName:         readers,
		pb.MitigationService_Get_FullMethodName:             readersAndCustomers,
		pb.MitigationService_List_FullMethodName:            readersAndCustomers,
		pb.MitigationService_Watch_FullMethodName:           readersAndCustomers,

		pb.ApprovalService_ListApprovals_FullMethodName: readers,
		pb.ApprovalService_GetApproval_FullMethodName:   readers,
		pb.ApprovalService_Approve_FullMethodName:       approvers,
		pb.ApprovalService_Reject_FullMethodName:        {Admin, Approver, Operator}, // An operator rejects only its own requests.
		pb.ApprovalService_BreakGlass_FullMethodName:    operators,

		// Documents define which addresses are protected and what policies may do without approval.
		// Only admins may change them, although operators may respond to an attack.
		pb.InventoryService_Apply_FullMethodName:         {Admin},
		pb.InventoryService_ApplyParts_FullMethodName:    {Admin},
		pb.InventoryService_Plan_FullMethodName:          readers,
		pb.InventoryService_PlanParts_FullMethodName:     readers,
		pb.InventoryService_GetDocument_FullMethodName:   readersAndCustomers,
		pb.InventoryService_ListDocuments_FullMethodName: readersAndCustomers,
		pb.InventoryService_Lookup_FullMethodName:        readersAndCustomers,

		pb.RuleService_ListRules_FullMethodName:    readers,
		pb.RuleService_ListPeers_FullMethodName:    readers,
		pb.RuleService_ReleaseRules_FullMethodName: operators,

		// A router's report on its rules is stored under the router name in its certificate.
		pb.EvidenceService_ReportEvidence_FullMethodName: {Router},

		// Full transit links can cause an address to be blackholed, so load reports are limited to
		// these roles and attributed by name.
		pb.UpstreamService_ReportLoad_FullMethodName:    {Admin, Operator, Detector, Router},
		pb.UpstreamService_ListUpstreams_FullMethodName: readers,
		pb.TransitService_AnalyzeTransit_FullMethodName: {Member, Admin, Operator, Viewer, Approver}, // The leader asks its followers.
		pb.ScrubberService_ListScrubbers_FullMethodName: readers,

		pb.ExceptionService_AddException_FullMethodName: operators,

		pb.RolloutService_GetTrial_FullMethodName: readers,
		pb.RolloutService_SetMode_FullMethodName:  operators,

		pb.QualificationService_SetTestRules_FullMethodName:        operators,
		pb.QualificationService_FinishQualification_FullMethodName: operators,
		pb.QualificationService_GetQualification_FullMethodName:    readers,
		pb.AlertService_TestAlert_FullMethodName:                   operators,
		pb.LoadService_GetLoad_FullMethodName:                      readersAndCustomers,
		pb.LoadService_ListLines_FullMethodName:                    readers,

		pb.TrafficService_ListAttacks_FullMethodName: readersAndCustomers,
		pb.TrafficService_GetAttack_FullMethodName:   readersAndCustomers,
		pb.TrafficService_GetTraffic_FullMethodName:  readersAndCustomers,

		pb.IncidentService_ListIncidents_FullMethodName: readersAndCustomers,
		pb.IncidentService_GetIncident_FullMethodName:   readersAndCustomers,
		pb.IncidentService_MarkIncident_FullMethodName:  operators,

		pb.DetectionService_GetDetection_FullMethodName:    readers,
		pb.DetectionService_ReportCollector_FullMethodName: {Detector},
		pb.DetectionService_OfferQueries_FullMethodName:    {Detector},
		pb.DetectionService_ForgetCollector_FullMethodName: operators,
		pb.ProbeService_PollProbes_FullMethodName:          {Detector},

		// Operators may withdraw all mitigations manually, so they may also freeze automatic
		// mitigation to keep the mitigations from restarting.
		pb.ClusterService_Status_FullMethodName:             readers,
		pb.ClusterService_Freeze_FullMethodName:             operators,
		pb.ClusterService_Unfreeze_FullMethodName:           operators,
		pb.ClusterService_QuarantineDetector_FullMethodName: operators,
		pb.ClusterService_ReleaseDetector_FullMethodName:    operators,
		pb.ClusterService_ListDetectors_FullMethodName:      readers,

		// These calls control the cluster itself, including which nodes make its decisions.
		pb.ClusterService_Join_FullMethodName:           {Admin},
		pb.ClusterService_Remove_FullMethodName:         {Admin},
		pb.ClusterService_TransferLeader_FullMethodName: {Admin},
		pb.ClusterService_FinalizeLevel_FullMethodName:  {Admin},
		pb.ClusterService_Backup_FullMethodName:         {Admin},

		// All readers may see the audit log, because it reveals no more than the mitigations, which
		// also show who did what and why.
		pb.AuditService_List_FullMethodName:   readers,
		pb.AuditService_Verify_FullMethodName: readers,

		// Creating a token creates a new caller, so only admins may manage tokens.
		pb.TokenService_CreateToken_FullMethodName: {Admin},
		pb.TokenService_ListTokens_FullMethodName:  {Admin},
		pb.TokenService_RevokeToken_FullMethodName: {Admin},

		pb.LinkService_GetLinkSummary_FullMethodName: readers,
		pb.LinkService_ListLinks_FullMethodName:      readersAndCustomers,
		pb.LinkService_GetLink_FullMethodName:        readersAndCustomers,
		pb.LinkService_PlanLinks_FullMethodName:      operators,
		pb.LinkService_FilterLinks_FullMethodName:    operators,
		pb.LinkService_NotifyLinks_FullMethodName:    operators,

		pb.CertificateService_ListCertificates_FullMethodName:   readers,
		pb.CertificateService_RevokeCertificates_FullMethodName: {Admin},

		// A sign-in link is valid only for the caller's own identity.
		pb.DeskService_CreateLink_FullMethodName:    readersAndCustomers,
		pb.DeskService_RevokeSignIns_FullMethodName: {Admin},

		pb.MemberService_Checkpoints_FullMethodName:    {Member},
		pb.MemberService_LocalStatus_FullMethodName:    {Member},
		pb.MemberService_GetSettings_FullMethodName:    {Member},
		pb.MemberService_RelayAlerts_FullMethodName:    {Member},
		pb.MemberService_ConvictRule_FullMethodName:    {Member},
		pb.MemberService_ReportCanary_FullMethodName:   {Member},
		pb.MemberService_WantedRoutes_FullMethodName:   {Member},
		pb.MemberService_SyncCollectors_FullMethodName: {Member},
		pb.HistoryService_SyncHistory_FullMethodName:   {Member},
		pb.MemberService_ShareTraffic_FullMethodName:   {Member},

		"/grpc.health.v1.Health/Check": AllRoles(),
		"/grpc.health.v1.Health/List":  AllRoles(),
		"/grpc.health.v1.Health/Watch": AllRoles(),

		"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      readers,
		"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": readers,
	}
}

// Allows reports whether role may call the method.
func (r Rights) Allows(fullMethod string, role Role) bool {
	if role == OperatorApprover {
		return r.Allows(fullMethod, Operator) || r.Allows(fullMethod, Approver)
	}
	return slices.Contains(r[fullMethod], role)
}

// Holders returns a copy of the list of roles that may call the method, for use in error messages.
func (r Rights) Holders(fullMethod string) []Role { return slices.Clone(r[fullMethod]) }
