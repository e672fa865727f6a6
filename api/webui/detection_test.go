package webui

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webui/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (s *site) user(who string) signin.User {
	s.t.Helper()
	id, err := auth.ParseIdentity(who)
	if err != nil {
		s.t.Fatal(err)
	}
	proof, err := auth.VouchFor(id)
	if err != nil {
		s.t.Fatal(err)
	}
	return signin.User{Identity: id, Proof: proof}
}

// TestPagesWarnStaffOfHungCollector checks that pages tell staff "Detection is down" if the only
// collector is hung, and never mention collectors to customers. Once the collector is forgotten,
// the cluster status has no detection summary.
func TestPagesWarnStaffOfHungCollector(t *testing.T) {
	s := newSite(t)
	// The collector started an hour ago, but its report has no time of a last evaluation.
	hung := &pb.Collector{
		Name: scriptMarkup, Started: timestamppb.New(time.Now().Add(-time.Hour)), Exporters: []*pb.Exporter{{Address: "192.0.2.11", Advice: []string{scriptMarkup}}},
	}
	if err := s.collectors.Report("flows", hung, time.Now()); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/", "/routers", "/attacks", "/detection"} {
		code, body, _ := s.do("viewer/vera", http.MethodGet, path, nil)
		if code != http.StatusOK || !strings.Contains(body, "Detection is down") || strings.Contains(body, "healthy") || strings.Contains(body, scriptMarkup) {
			t.Errorf("GET %s = %d, want 200 with \"Detection is down\", and neither \"healthy\" nor unescaped input; body:\n%s", path, code, body)
		}
		if _, body, _ := s.do("customer/uni-a/carl", http.MethodGet, path, nil); strings.Contains(strings.ToLower(body), "collector") {
			t.Errorf("GET %s as a customer mentions collectors, want them hidden", path)
		}
	}
	if _, err := s.api.Detection.ForgetCollector(t.Context(), &pb.ForgetCollectorRequest{Name: scriptMarkup}); err != nil {
		t.Fatal(err)
	}
	if st, err := s.api.Cluster.Status(t.Context(), &pb.StatusRequest{}); err != nil || st.GetDetection() != nil {
		t.Errorf("detection status after ForgetCollector = %v, %v; want nil", st.GetDetection(), err)
	}
}

// TestSharedLivePageRendersAsNextUserIfFirstIsDenied checks that a shared live page is rendered as
// the next viewer if the API denies access to the first.
func TestSharedLivePageRendersAsNextUserIfFirstIsDenied(t *testing.T) {
	s := newSite(t)
	// The API denies this page, as it would after a revocation.
	refused := s.user("customer/uni-a/carl")
	colleague := s.user("viewer/vera")
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/policies", nil)
	f, err := s.desk.collectSharedPageData(t.Context(), &liveView{viewers: []*signin.User{&refused, &colleague}}, s.desk.pages["GET /policies"], r)
	if err != nil || f.User.Name != "vera" {
		t.Errorf("collectSharedPageData() = %+v, %v; want a frame for vera", f, err)
	}
}
