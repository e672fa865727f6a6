package api

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc/codes"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type certificateService struct {
	pb.UnimplementedCertificateServiceServer
	*Server
}

// ListCertificates returns the client certificates in use on all reachable nodes, followed by the
// revoked certificates.
func (s *certificateService) ListCertificates(ctx context.Context, _ *pb.ListCertificatesRequest) (*pb.ListCertificatesResponse, error) {
	by, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	out := &pb.ListCertificatesResponse{Read: s.readInfo(st)}
	if s.deps.Clients != nil {
		for _, u := range s.deps.Clients.InUse() {
			out.Certificates = append(out.Certificates, &pb.Certificate{
				Identity: string(u.Identity), Serial: u.Serial, Expires: convert.TimeProto(u.Expires), LastUsed: convert.TimeProto(u.Last),
			})
		}
	}
	if own := s.deps.Certificate; own != nil {
		// Other nodes see a renewed certificate only when their connections are next opened.
		out.Certificates = append(out.Certificates, &pb.Certificate{
			Identity: "member/" + s.ctrl.Status().NodeID, Serial: own.Serial(), Expires: convert.TimeProto(own.Expires()), LastUsed: convert.TimeProto(s.deps.Now()),
		})
	}
	if by.Via == "" { // If the call was forwarded, the forwarding node merges the lists.
		out.Certificates = mergeCertificateUses(st, append(out.Certificates, s.certificatesOnOtherNodes(ctx, by)...))
	}
	for r := range st.RevokedCertificates() {
		out.Certificates = append(out.Certificates, &pb.Certificate{
			Identity: string(r.Identity), Serial: r.Serial, Revoked: convert.TimeProto(r.At), RevokedBy: string(r.By),
		})
	}
	return out, nil
}

// certificatesOnOtherNodes returns the certificates that the other nodes list within StatusTimeout.
func (s *certificateService) certificatesOnOtherNodes(ctx context.Context, by auth.Caller) []*pb.Certificate {
	ctx, cancel := context.WithTimeout(auth.Forward(ctx, by), s.cfg.StatusTimeout)
	defer cancel()
	others := s.otherMembers()
	lists := make([][]*pb.Certificate, len(others))
	var all sync.WaitGroup
	for i, m := range others {
		all.Go(func() {
			var r *pb.ListCertificatesResponse
			conn, err := s.dialMember(m)
			if err == nil {
				r, err = pb.NewCertificateServiceClient(conn).ListCertificates(ctx, &pb.ListCertificatesRequest{})
			}
			if err != nil {
				s.log.DebugContext(ctx, "cannot list the certificates of a member", "node", m.ID, "error", err)
			}
			lists[i] = r.GetCertificates()
		})
	}
	all.Wait()
	return slices.Concat(lists...)
}

// mergeCertificateUses removes revoked certificates from list, sorts the rest by identity and
// expiry, and keeps only the latest use of each certificate.
func mergeCertificateUses(st *policy.State, list []*pb.Certificate) []*pb.Certificate {
	list = slices.DeleteFunc(list, func(c *pb.Certificate) bool {
		return st.CertificateRevoked(record.Principal(c.GetIdentity()), c.GetSerial())
	})
	slices.SortFunc(list, func(a, b *pb.Certificate) int {
		return cmp.Or(cmp.Compare(a.GetIdentity(), b.GetIdentity()), a.GetExpires().AsTime().Compare(b.GetExpires().AsTime()),
			cmp.Compare(a.GetSerial(), b.GetSerial()), b.GetLastUsed().AsTime().Compare(a.GetLastUsed().AsTime()))
	})
	return slices.CompactFunc(list, func(a, b *pb.Certificate) bool {
		return a.GetIdentity() == b.GetIdentity() && a.GetSerial() == b.GetSerial()
	})
}

// RevokeCertificates adds certificates to the revocation list.
func (s *certificateService) RevokeCertificates(ctx context.Context, req *pb.RevokeCertificatesRequest) (*pb.RevokeCertificatesResponse, error) {
	if err := s.checkLockout(ctx, req); err != nil {
		return nil, err
	}
	v := &convert.Violations{}
	id, err := auth.ParseIdentity(req.GetIdentity())
	if err != nil || id.Token != "" || id.Account != "" {
		v.Add("identity", "it is not a valid certificate identity", "write ROLE/NAME, e.g. operator/alice")
	}
	out, err := s.submitRequest(ctx, v, req, &decide.RevokeCertificatesRequest{Identity: id.Principal(), Serials: req.GetSerials()})
	if err != nil {
		return nil, err
	}
	return &pb.RevokeCertificatesResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// checkLockout returns an error if req would revoke the certificate of a running node or the
// caller's own certificate. The former could cost the cluster its quorum, and with the latter the
// caller would get no response.
func (s *certificateService) checkLockout(ctx context.Context, req *pb.RevokeCertificatesRequest) error {
	named := func(identity, serial string) bool {
		return identity == req.GetIdentity() && slices.ContainsFunc(req.GetSerials(), func(text string) bool {
			parsed, _ := record.ParseSerial(text)
			return parsed == serial
		})
	}
	if strings.HasPrefix(req.GetIdentity(), "member/") {
		for _, n := range s.queryAllNodes(ctx, wanted.Part{}) {
			if named("member/"+n.Member.ID, n.Node.GetCertificateSerial()) {
				return apierror.WithReason(codes.FailedPrecondition, apierror.ReasonLockout,
					"node "+n.Member.ID+" uses this certificate: renew it and revoke the old serial number, or remove the node first").Err()
			}
		}
	} else if own := auth.PeerCertificate(ctx); named(string(own.Identity), own.Serial) {
		return apierror.WithReason(codes.FailedPrecondition, apierror.ReasonLockout,
			"you are calling with this certificate: renew it and revoke the old serial number, or ask another admin").Err()
	}
	return nil
}

// certificateWarnings returns the warnings about this node's client certificates for the cluster
// status.
func (s *Server) certificateWarnings() []string {
	if s.deps.Clients == nil {
		return nil
	}
	var out []string
	for _, w := range s.deps.Clients.Warnings() {
		out = append(out, w.Text)
	}
	return out
}

// isRevoked reports whether a certificate is on the revocation list.
func (b credentialStore) isRevoked(c auth.Certificate) bool {
	return b.State().CertificateRevoked(c.Identity, c.Serial)
}
