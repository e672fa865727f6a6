package node

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	health "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/notify"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func dialAs(t *testing.T, at Addresses, dir string) (*grpc.ClientConn, *tls.Config) {
	t.Helper()
	keys, _, _, err := auth.ClientTLS(auth.FilesIn(dir))
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient("passthrough:///"+at.API, api.DialOptions(keys)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn, keys
}

// TestRevocationEndsAccess checks that revoking a certificate ends its open streams and its web
// session, and that new calls are rejected.
func TestRevocationEndsAccess(t *testing.T) {
	cfg := singleNodeConfig(t)
	cfg.Desk.Listen = "127.0.0.1:0"
	at, stop := startNode(t, cfg)
	defer func() { _ = stop() }()
	getUntilStatus(t, "http://"+at.HTTP+"/readyz", http.StatusOK)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, keys := dialAs(t, at, cfg.OwnPKIDirs().Operator)
	stream, err := health.NewHealthClient(conn).Watch(ctx, &health.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	link, err := pb.NewDeskServiceClient(conn).CreateLink(ctx, &pb.CreateLinkRequest{})
	if err != nil {
		t.Fatal(err)
	}
	jar, _ := cookiejar.New(nil) // never fails
	browser := http.Client{Jar: jar, Transport: &http.Transport{TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: keys.RootCAs}}}
	defer browser.CloseIdleConnections()
	signedIn := func(r *http.Response, err error) bool {
		if err != nil {
			t.Fatal(err)
		}
		_ = r.Body.Close()
		return r.Request.URL.Path == "/"
	}
	if action, secret := filepath.Split(link.GetUrl()); !signedIn(browser.PostForm(action, url.Values{"link": {secret}})) {
		t.Fatal("before the revocation: the sign-in link did not sign in, want a web session")
	}
	admin, _ := dialAs(t, at, cfg.OwnPKIDirs().Admin)
	_, err = pb.NewCertificateServiceClient(admin).RevokeCertificates(ctx, &pb.RevokeCertificatesRequest{
		RequestId: "r", Reason: "left", Identity: "operator/operator", Serials: []string{keys.Certificates[0].Leaf.SerialNumber.Text(16)},
	})
	if err != nil {
		t.Fatal(err)
	}
	if signedIn(browser.Get("https://" + at.Desk + "/")) {
		t.Error("after the revocation: the web session still works, want it ended")
	}
	for err == nil {
		_, err = stream.Recv()
	}
	if ctx.Err() != nil {
		t.Error("after the revocation: the stream stayed open until the timeout, want it closed")
	}
	if _, err := pb.NewClusterServiceClient(conn).Status(ctx, &pb.StatusRequest{}); err == nil {
		t.Error("after the revocation: Status() succeeded, want an error")
	}
}

// TestExpiredClientCertificateRaisesPagingAlert checks that a detector with an expired certificate
// is rejected and causes an alert of severity page. It covers gRPC and HTTPS, which report a failed
// handshake differently.
func TestExpiredClientCertificateRaisesPagingAlert(t *testing.T) {
	paged := make(chan struct{})
	done := sync.OnceFunc(func() { close(paged) })
	alertmanager := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var alerts []notify.Alert
		_ = json.NewDecoder(r.Body).Decode(&alerts) // a stopping node may truncate the body
		severity := map[string]string{}
		for _, a := range alerts {
			severity[a.Labels["identity"]] = a.Labels["severity"]
		}
		if severity["detector/api"] == "page" && severity["detector/rest"] == "page" {
			done()
		}
	}))
	defer alertmanager.Close()
	cfg := singleNodeConfig(t)
	cfg.REST.Listen, cfg.Alerts.Alertmanagers = "127.0.0.1:0", []string{alertmanager.URL}
	at, stop := startNode(t, cfg)
	defer func() { _ = stop() }()
	ca, err := pki.ReadCA(cfg.OwnPKIDirs().Authority)
	if err != nil {
		t.Fatal(err)
	}
	// Issued certificates expire no later than the CA.
	ca.Cert.NotAfter = time.Now().Add(-time.Minute)
	for name, address := range map[string]string{"api": at.API, "rest": at.REST} {
		b, err := ca.Issue(auth.Detector, name)
		if err != nil {
			t.Fatal(err)
		}
		dir := t.TempDir()
		err = b.Write(dir, false)
		if err != nil {
			t.Fatal(err)
		}
		_, keys := dialAs(t, at, dir)
		conn, err := tls.Dial("tcp", address, keys)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Errorf("the %s listener accepted an expired certificate, want a handshake error", name)
		}
		_ = conn.Close()
	}
	select {
	case <-paged:
	case <-time.After(time.Minute):
		t.Error("timed out after a minute, want pages for detector/api and detector/rest")
	}
}
