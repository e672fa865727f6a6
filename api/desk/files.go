package desk

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/api/desk/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ownStyle is the policy of documents that bring their own style sheet, and do nothing else.
const ownStyle = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; sandbox; frame-ancestors 'none'"

// known returns who asks, or sends them to sign in.
func (d *Desk) known(w http.ResponseWriter, r *http.Request) (signin.User, bool) {
	u, ok := d.user(r)
	if !ok {
		http.Redirect(w, r, signin.Path+"?next="+queryEscape(r), http.StatusSeeOther)
	}
	return u, ok
}

// drillsPage lists the drills, the newest first.
func drillsPage(dir string) *page {
	return &page{path: "/drills", file: "drills.tmpl", tab: "drills", still: true, show: func(_ context.Context, api *API, _ *request) (any, error) {
		if dir == "" || !api.May(pb.ClusterService_Status_FullMethodName) {
			return nil, errNotFound
		}
		reports, err := filepath.Glob(filepath.Join(dir, "*", drillReport))
		slices.Reverse(reports)
		v := drillsView{All: len(reports)}
		for _, r := range reports[:min(len(reports), maxDrills)] {
			v.Drills = append(v.Drills, drillOf(filepath.Dir(r)))
		}
		return v, err
	}}
}

// maxDrills is how many drills are listed.
const maxDrills = 50

type drillsView struct {
	Drills []drill
	All    int
}

// drill is the report of one.
type drill struct {
	Name   string // of its directory
	When   string
	Result string   // in one line; empty: not known
	Played []string // scenarios
}

// drillOf reads what "tidegate drill" left in a directory. What is missing there is left out.
func drillOf(dir string) drill {
	d := drill{Name: filepath.Base(dir)}
	d.When = d.Name
	if began, err := time.Parse("20060102T150405Z", d.Name); err == nil {
		d.When = began.Format("2006-01-02 15:04")
	}
	if text, err := os.ReadFile(filepath.Join(dir, "report.md")); err == nil {
		d.Result = drillHeadline(string(text))
	}
	records, _ := filepath.Glob(filepath.Join(dir, "*.record.json")) // the pattern is right
	for _, r := range records {
		if _, scenario, ok := strings.Cut(strings.TrimSuffix(filepath.Base(r), ".record.json"), "-"); ok && !slices.Contains(d.Played, scenario) {
			d.Played = append(d.Played, scenario)
		}
	}
	return d
}

// drillReport is the name of a drill's report in its directory.
const drillReport = "report.html"

// serveDrill answers with the report of one drill.
func (d *Desk) serveDrill(w http.ResponseWriter, r *http.Request) {
	u, ok := d.known(w, r)
	if !ok {
		return
	}
	api := &API{User: u}
	if d.cfg.Drills == "" || !api.May(pb.ClusterService_Status_FullMethodName) {
		d.fail(w, r, u, errNotFound)
		return
	}
	root, err := os.OpenRoot(d.cfg.Drills) // a name leads nowhere else
	if err != nil {
		d.fail(w, r, u, errNotFound)
		return
	}
	defer root.Close() //nolint:errcheck // it was only read
	text, err := root.ReadFile(filepath.Join(r.PathValue("name"), drillReport))
	if err != nil {
		d.fail(w, r, u, errNotFound)
		return
	}
	w.Header().Set("Content-Security-Policy", ownStyle)
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = w.Write(text) // who went away does not read
}
