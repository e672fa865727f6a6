# How the services look over HTTP: one path for each RPC, read by protoc-gen-grpc-gateway and
# protoc-gen-openapiv2 (google.api.Service, https://cloud.google.com/endpoints/docs/grpc/grpc-service-config).
# It stands here and not in annotations, so that the .proto files depend on nothing.
#
# MemberService and DetectionService.OfferQueries are missing on purpose: nodes and collectors speak
# gRPC to each other. A test demands a line for every other RPC.
type: google.api.Service
config_version: 3
http:
  rules:
    - {selector: tidegate.v1.SignalService.Report, post: "/v1/signals", body: "*"}
    - {selector: tidegate.v1.SignalService.StreamSignals, post: "/v1/signals:stream", body: "*"}
    - {selector: tidegate.v1.SignalService.Preview, post: "/v1/signals:preview", body: "*"}
    - {selector: tidegate.v1.SignalService.ListTargets, get: "/v1/signals/targets"}

    - {selector: tidegate.v1.MitigationService.Start, post: "/v1/mitigations", body: "*"}
    - {selector: tidegate.v1.MitigationService.Preview, post: "/v1/mitigations:preview", body: "*"}
    - {selector: tidegate.v1.MitigationService.Suggest, get: "/v1/mitigations:suggest"}
    - {selector: tidegate.v1.MitigationService.List, get: "/v1/mitigations"}
    - {selector: tidegate.v1.MitigationService.Watch, get: "/v1/mitigations:watch"}
    - {selector: tidegate.v1.MitigationService.Get, get: "/v1/mitigations/{id}"}
    - {selector: tidegate.v1.MitigationService.Extend, post: "/v1/mitigations/{id}:extend", body: "*"}
    - {selector: tidegate.v1.MitigationService.Change, post: "/v1/mitigations/{id}:change", body: "*"}
    - {selector: tidegate.v1.MitigationService.Withdraw, post: "/v1/mitigations/{id}:withdraw", body: "*"}
    - {selector: tidegate.v1.MitigationService.WithdrawAll, post: "/v1/mitigations:withdraw_all", body: "*"}
    - {selector: tidegate.v1.MitigationService.ListExceptions, get: "/v1/exceptions"}
    - {selector: tidegate.v1.MitigationService.RemoveException, post: "/v1/exceptions/{id}:remove", body: "*"}
    - {selector: tidegate.v1.ExceptionService.AddException, post: "/v1/exceptions", body: "*"}
    - {selector: tidegate.v1.AlertService.TestAlert, post: "/v1/alerts:test", body: "*"}
    - {selector: tidegate.v1.LoadService.GetLoad, get: "/v1/load"}
    - {selector: tidegate.v1.LoadService.ListLines, get: "/v1/lines"}

    - {selector: tidegate.v1.ApprovalService.ListApprovals, get: "/v1/approvals"}
    - {selector: tidegate.v1.ApprovalService.GetApproval, get: "/v1/approvals/{id}"}
    - {selector: tidegate.v1.ApprovalService.Approve, post: "/v1/approvals/{id}:approve", body: "*"}
    - {selector: tidegate.v1.ApprovalService.Reject, post: "/v1/approvals/{id}:reject", body: "*"}
    - {selector: tidegate.v1.ApprovalService.BreakGlass, post: "/v1/approvals/{id}:break_glass", body: "*"}

    - {selector: tidegate.v1.InventoryService.Plan, post: "/v1/documents:plan", body: "*"}
    - {selector: tidegate.v1.InventoryService.Apply, post: "/v1/documents:apply", body: "*"}
    - {selector: tidegate.v1.InventoryService.PlanParts, post: "/v1/documents:plan_parts", body: "*"}
    - {selector: tidegate.v1.InventoryService.ApplyParts, post: "/v1/documents:apply_parts", body: "*"}
    - {selector: tidegate.v1.InventoryService.ListDocuments, get: "/v1/documents"}
    - {selector: tidegate.v1.InventoryService.GetDocument, get: "/v1/documents/{ref.kind}/{ref.name}"}
    # The address is a query: an IPv6 address in a path would end in what looks like a verb.
    - {selector: tidegate.v1.InventoryService.Lookup, get: "/v1/lookup"}

    - {selector: tidegate.v1.UpstreamService.ListUpstreams, get: "/v1/upstreams"}
    - {selector: tidegate.v1.UpstreamService.ReportLoad, post: "/v1/upstreams/{upstream}:load", body: "*"}
    - {selector: tidegate.v1.TransitService.AnalyzeTransit, get: "/v1/transit"}
    - {selector: tidegate.v1.TransitService.SendProviderRequest, post: "/v1/transit/requests", body: "*"}
    - {selector: tidegate.v1.TransitService.ListProviderRequests, get: "/v1/transit/requests"}
    - {selector: tidegate.v1.ScrubberService.ListScrubbers, get: "/v1/scrubbers"}
    - {selector: tidegate.v1.QualificationService.GetQualification, get: "/v1/qualifications/{router}"}
    - {selector: tidegate.v1.QualificationService.SetTestRules, post: "/v1/qualifications/{router}:test", body: "*"}
    - {selector: tidegate.v1.QualificationService.FinishQualification, post: "/v1/qualifications/{router}:finish", body: "*"}

    - {selector: tidegate.v1.RolloutService.GetTrial, get: "/v1/detection/trial"}
    - {selector: tidegate.v1.RolloutService.SetMode, post: "/v1/detection/mode", body: "*"}
    - {selector: tidegate.v1.RuleService.ListRules, get: "/v1/rules"}
    - {selector: tidegate.v1.RuleService.ListPeers, get: "/v1/peers"}
    - {selector: tidegate.v1.EvidenceService.ReportEvidence, post: "/v1/evidence", body: "*"}
    - {selector: tidegate.v1.TrafficService.ListAttacks, get: "/v1/attacks"}
    - {selector: tidegate.v1.TrafficService.GetAttack, get: "/v1/attack"}
    - {selector: tidegate.v1.IncidentService.ListIncidents, get: "/v1/incidents"}
    - {selector: tidegate.v1.IncidentService.GetIncident, get: "/v1/incidents/{id}"}
    - {selector: tidegate.v1.IncidentService.MarkIncident, post: "/v1/incidents/{id}:mark", body: "*"}
    - {selector: tidegate.v1.TrafficService.GetTraffic, get: "/v1/traffic"}
    - {selector: tidegate.v1.RuleService.ReleaseRules, post: "/v1/rules/{router}:release", body: "*"}

    - {selector: tidegate.v1.ClusterService.Status, get: "/v1/cluster"}
    - {selector: tidegate.v1.ClusterService.Freeze, post: "/v1/cluster:freeze", body: "*"}
    - {selector: tidegate.v1.ClusterService.Unfreeze, post: "/v1/cluster:unfreeze", body: "*"}
    - {selector: tidegate.v1.ClusterService.Join, post: "/v1/cluster/members", body: "*"}
    - {selector: tidegate.v1.ClusterService.Remove, post: "/v1/cluster/members/{name}:remove", body: "*"}
    - {selector: tidegate.v1.ClusterService.TransferLeader, post: "/v1/cluster:transfer", body: "*"}
    - {selector: tidegate.v1.ClusterService.Backup, get: "/v1/cluster:backup"}
    - {selector: tidegate.v1.ClusterService.GetProfile, get: "/v1/cluster:profile"}
    - {selector: tidegate.v1.ClusterService.FinalizeLevel, post: "/v1/cluster:finalize", body: "*"}
    - {selector: tidegate.v1.ClusterService.ListDetectors, get: "/v1/detectors"}
    - {selector: tidegate.v1.ClusterService.QuarantineDetector, post: "/v1/detectors/{detector}:quarantine", body: "*"}
    - {selector: tidegate.v1.ClusterService.ReleaseDetector, post: "/v1/detectors/{detector}:release", body: "*"}

    - {selector: tidegate.v1.DetectionService.GetDetection, get: "/v1/detection"}
    - {selector: tidegate.v1.DetectionService.ReportCollector, post: "/v1/detection:report", body: "*"}
    - {selector: tidegate.v1.DetectionService.ForgetCollector, post: "/v1/detection:forget", body: "*"}
    - {selector: tidegate.v1.ProbeService.PollProbes, post: "/v1/probes:poll", body: "*"}

    - {selector: tidegate.v1.TokenService.CreateToken, post: "/v1/tokens", body: "*"}
    - {selector: tidegate.v1.TokenService.ListTokens, get: "/v1/tokens"}
    - {selector: tidegate.v1.TokenService.RevokeToken, post: "/v1/tokens/{name}:revoke", body: "*"}

    - {selector: tidegate.v1.DeskService.CreateLink, post: "/v1/desk:link", body: "*"}
    - {selector: tidegate.v1.DeskService.RevokeSignIns, post: "/v1/desk:revoke", body: "*"}
    - {selector: tidegate.v1.CertificateService.ListCertificates, get: /v1/certificates}
    - {selector: tidegate.v1.CertificateService.RevokeCertificates, post: "/v1/certificates:revoke", body: "*"}

    - {selector: tidegate.v1.AuditService.List, get: "/v1/audit"}
    - {selector: tidegate.v1.AuditService.Verify, get: "/v1/audit:verify"}

    - {selector: tidegate.v1.LinkService.GetLinkSummary, get: "/v1/links:summary"}
    - {selector: tidegate.v1.LinkService.ListLinks, get: "/v1/links"}
    # A prefix has a slash, so it is a query.
    - {selector: tidegate.v1.LinkService.GetLink, get: "/v1/link"}
    - {selector: tidegate.v1.LinkService.PlanLinks, post: "/v1/links:plan", body: "*"}
    - {selector: tidegate.v1.LinkService.FilterLinks, post: "/v1/links:filter", body: "*"}
    - {selector: tidegate.v1.LinkService.NotifyLinks, post: "/v1/links:notify", body: "*"}
