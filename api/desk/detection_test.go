package desk

import (
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/desk/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (s *site) user(role auth.Role, name string) signin.User {
	s.t.Helper()
	id := auth.Identity{Role: role, Name: name}
	proof, err := auth.VouchFor(id)
	if err != nil {
		s.t.Fatal(err)
	}
	return signin.User{Identity: id, Proof: proof}
}

func TestHungCollectorIsOnEveryPage(t *testing.T) {
	s := newSite(t)
	detector, err := s.desk.conns.of(s.user(auth.Detector, "flows"))
	if err != nil {
		t.Fatal(err)
	}
	report := func(c *pb.Collector) error {
		c.Started = timestamppb.New(time.Now().Add(-time.Hour))
		_, err := detector.Detection.ReportCollector(t.Context(), &pb.ReportCollectorRequest{Collector: c, SentAt: timestamppb.Now()})
		return err
	}
	for _, bad := range []*pb.Collector{{}, {Name: "a\x1b[2J"}, {Name: "a", Load: math.NaN()}, {Name: "a", Exporters: []*pb.Exporter{{Address: "x"}}}} {
		if err := report(bad); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: %v", bad, err)
		}
	}
	if err := report(&pb.Collector{Name: hostile, Exporters: []*pb.Exporter{{Address: "192.0.2.11", Advice: []string{hostile}}}}); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/", "/routers", "/attacks", "/detection"} {
		code, body, _ := s.do("viewer/vera", http.MethodGet, path, nil)
		if code != http.StatusOK || !strings.Contains(body, "Detection is down") || strings.Contains(body, "healthy") || strings.Contains(body, hostile) {
			t.Errorf("%s: %d\n%s", path, code, body)
		}
		if _, body, _ := s.do("customer/uni-a/carl", http.MethodGet, path, nil); strings.Contains(strings.ToLower(body), "collector") {
			t.Errorf("%s shows a customer the collectors", path)
		}
	}
	if _, err := s.api.Detection.ForgetCollector(t.Context(), &pb.ForgetCollectorRequest{Name: hostile}); err != nil {
		t.Fatal(err)
	}
	if st, err := s.api.Cluster.Status(t.Context(), &pb.StatusRequest{}); err != nil || st.GetDetection() != nil {
		t.Errorf("after it was forgotten: %v, %v", st.GetDetection(), err)
	}
}

func TestLivePageOutlastsItsFirstViewer(t *testing.T) {
	s := newSite(t)
	refused := s.user(auth.Detector, "first") // it may not list attacks, as if its certificate were revoked
	colleague := s.user(auth.Viewer, "vera")
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
	f, err := s.desk.renderShared(t.Context(), &show{viewers: []*signin.User{&refused, &colleague}}, s.desk.pages["GET /{$}"], r)
	if err != nil || f.User.Name != "vera" {
		t.Errorf("%+v, %v", f, err)
	}
}
