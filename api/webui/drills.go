package webui

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/api/webui/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// standaloneDocumentCSP is the Content-Security-Policy for self-contained reports. It allows inline
// styles and data: images, but no scripts or network requests.
const standaloneDocumentCSP = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; sandbox; frame-ancestors 'none'"

// requireUser returns the signed-in user. If there is none, it redirects to the sign-in page and
// returns false.
func (d *Desk) requireUser(w http.ResponseWriter, r *http.Request) (signin.User, bool) {
	u, ok := d.authenticate(r)
	if !ok && isPreviewUpdate(r) {
		d.writeErrorPage(w, r, u, errSignedOut)
	} else if !ok {
		http.Redirect(w, r, signin.Path+"?next="+escapedRequestURI(r), http.StatusSeeOther)
	}
	return u, ok
}

// drillsPage returns the page that lists the drill reports in dir, newest first.
func drillsPage(dir string) *page {
	return &page{path: "/drills", file: "drills.tmpl", tab: "drills", static: true, show: func(_ context.Context, api *API, _ *pageRequest) (any, error) {
		if dir == "" || !api.May(pb.ClusterService_Status_FullMethodName) {
			return nil, errNotFound
		}
		reports, err := filepath.Glob(filepath.Join(dir, "*", drillReportFile))
		slices.Reverse(reports)
		v := drillsView{All: len(reports)}
		for _, r := range reports[:min(len(reports), maxDrills)] {
			v.Drills = append(v.Drills, readDrillSummary(filepath.Dir(r)))
		}
		return v, err
	}}
}

// maxDrills is the maximum number of drills that the page lists.
const maxDrills = 50

type drillsView struct {
	Drills []drillSummary
	All    int
}

// drillSummary describes one drill in the list of drills.
type drillSummary struct {
	Name   string // name of the drill's directory
	When   string
	Result string   // one-line result; empty if unknown
	Played []string // names of the scenarios that ran
}

// readDrillSummary reads the files that "tidegate drill" wrote to dir. If a file is missing, the
// corresponding field stays empty.
func readDrillSummary(dir string) drillSummary {
	d := drillSummary{Name: filepath.Base(dir)}
	d.When = d.Name
	if began, err := time.Parse("20060102T150405Z", d.Name); err == nil {
		d.When = began.Format("2006-01-02 15:04")
	}
	if text, err := os.ReadFile(filepath.Join(dir, "report.md")); err == nil {
		d.Result = drillHeadline(string(text))
	}
	// Glob fails only for a malformed pattern.
	records, _ := filepath.Glob(filepath.Join(dir, "*.record.json"))
	for _, r := range records {
		if _, scenario, ok := strings.Cut(strings.TrimSuffix(filepath.Base(r), ".record.json"), "-"); ok && !slices.Contains(d.Played, scenario) {
			d.Played = append(d.Played, scenario)
		}
	}
	return d
}

// drillReportFile is the name of the HTML report in a drill's directory.
const drillReportFile = "report.html"

// serveDrill serves the HTML report of one drill to users who may read the cluster status.
func (d *Desk) serveDrill(w http.ResponseWriter, r *http.Request) {
	u, ok := d.requireUser(w, r)
	if !ok {
		return
	}
	api := &API{User: u}
	if d.cfg.Drills == "" || !api.May(pb.ClusterService_Status_FullMethodName) {
		d.writeErrorPage(w, r, u, errNotFound)
		return
	}
	// os.Root prevents the requested name from escaping the directory.
	root, err := os.OpenRoot(d.cfg.Drills)
	if err != nil {
		d.writeErrorPage(w, r, u, errNotFound)
		return
	}
	defer root.Close() //nolint:errcheck // it was only read
	text, err := root.ReadFile(filepath.Join(r.PathValue("name"), drillReportFile))
	if err != nil {
		d.writeErrorPage(w, r, u, errNotFound)
		return
	}
	w.Header().Set("Content-Security-Policy", standaloneDocumentCSP)
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = w.Write(text) // A write error means that the client has disconnected.
}
