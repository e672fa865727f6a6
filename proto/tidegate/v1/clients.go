package tidegatev1

import "google.golang.org/grpc"

// Clients holds a client for each service that people and their programs call.
type Clients struct {
	Signals     SignalServiceClient
	Inventory   InventoryServiceClient
	Rules       RuleServiceClient
	Mitigations MitigationServiceClient
	Cluster     ClusterServiceClient
	Audit       AuditServiceClient
	Approvals   ApprovalServiceClient
	Tokens      TokenServiceClient
	Desk        DeskServiceClient
	Certs       CertificateServiceClient
	Traffic     TrafficServiceClient
	Incidents   IncidentServiceClient
	Links       LinkServiceClient
	Upstreams   UpstreamServiceClient
	Transit     TransitServiceClient
	Scrubbers   ScrubberServiceClient
	Load        LoadServiceClient
	Alerts      AlertServiceClient
	Exceptions  ExceptionServiceClient
	Qualify     QualificationServiceClient
	Rollout     RolloutServiceClient
	Detection   DetectionServiceClient
}

// NewClients returns clients that make their calls on cc.
func NewClients(cc grpc.ClientConnInterface) Clients {
	return Clients{
		Signals:     NewSignalServiceClient(cc),
		Inventory:   NewInventoryServiceClient(cc),
		Rules:       NewRuleServiceClient(cc),
		Mitigations: NewMitigationServiceClient(cc),
		Cluster:     NewClusterServiceClient(cc),
		Audit:       NewAuditServiceClient(cc),
		Approvals:   NewApprovalServiceClient(cc),
		Tokens:      NewTokenServiceClient(cc),
		Desk:        NewDeskServiceClient(cc),
		Certs:       NewCertificateServiceClient(cc),
		Traffic:     NewTrafficServiceClient(cc),
		Incidents:   NewIncidentServiceClient(cc),
		Links:       NewLinkServiceClient(cc),
		Upstreams:   NewUpstreamServiceClient(cc),
		Transit:     NewTransitServiceClient(cc),
		Scrubbers:   NewScrubberServiceClient(cc),
		Load:        NewLoadServiceClient(cc),
		Alerts:      NewAlertServiceClient(cc),
		Exceptions:  NewExceptionServiceClient(cc),
		Qualify:     NewQualificationServiceClient(cc),
		Rollout:     NewRolloutServiceClient(cc),
		Detection:   NewDetectionServiceClient(cc),
	}
}
