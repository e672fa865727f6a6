package desk

import (
	"bytes"
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/desk/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

//go:embed pages
var pageFiles embed.FS

// page is one address. Its template is a file in pages that defines "title" and "main"; main is a <main id="main">, and is
// replaced as things change. Elements that people may have opened or typed into keep that if they have an id.
type page struct {
	path     string // a pattern of http.ServeMux without the method
	file     string // in pages
	tab      string // which entry of the navigation is current
	personal bool   // it depends on who looks, and not only on what the role may see
	still    bool   // it is not live
	byQuery  bool   // it is live, and its query says what it shows
	// show collects what the template shows. Its errors are those of the API, or notFound.
	show func(ctx context.Context, api *API, r *request) (any, error)
	// moved returns the address to redirect to; nil or empty: the page is shown.
	moved func(ctx context.Context, api *API, r *http.Request) string
	// actions are what its forms do, by path.
	actions map[string]action

	template *template.Template
}

// action carries out a form, and returns the address of the page that shows the result.
type action func(ctx context.Context, api *API, f *form) (next string, err error)

// allPages are the pages of the desk.
func allPages() []*page {
	return []*page{
		nowPage(), attacksPage(), attackPage(), summaryPage(), storyPage(), mitigationsPage(), startPage(), changePage(), suggestPage(), approvalsPage(),
		searchPage(), customerPage(), linksPage(), linkPage(), lettersPage(), routersPage(), detectionPage(), policiesPage(), auditPage(),
		exceptionsPage(), incidentsPage(), incidentPage(), reportsPage(), rolloutPage(),
	}
}

func (p *page) parse() error {
	t, err := template.New(p.file).Funcs(functions()).ParseFS(pageFiles,
		"pages/frame.tmpl", "pages/parts.tmpl", "pages/load.tmpl", "pages/rule.tmpl", "pages/summary.tmpl", "pages/"+p.file)
	if err != nil {
		return fmt.Errorf("cannot read page %s: %w", p.path, err)
	}
	p.template = t
	return nil
}

// request is what a page is asked for. It is the same for all who share a live page.
type request struct {
	*http.Request
	Now    time.Time
	Status *pb.StatusResponse // of the cluster; nil: the user does not see it
}

// frame is what every page has around its own content.
type frame struct {
	Cluster, Node string
	User          signin.User
	Tab           string
	Live          string // address of the page's event stream; empty: it is not live
	At            time.Time
	Age           time.Duration // how old the node's knowledge is
	Leader        string        // empty: there is none
	Approvals     uint32        // that await somebody
	Alarm         alarm
	Detection     *pb.DetectionSummary // nil: there is no collector, or the user does not see it
	Stale         []*pb.Carrier        // routers that may hold withdrawn rules
	Drills        bool                 // reports of drills are shown
	Starts        bool                 // the user may start mitigations
	Links         bool                 // so is which links still send
	Page          any                  // the page's own
}

// Sees reports whether the user sees the cluster, and not only what is a customer's own.
func (f *frame) Sees() bool { return (&API{User: f.User}).May(pb.ClusterService_Status_FullMethodName) }

// queryEscape is the address of a request as a value in another.
func queryEscape(r *http.Request) string { return url.QueryEscape(r.URL.RequestURI()) }

// render makes a page.
func (d *Desk) render(ctx context.Context, p *page, u signin.User, r *http.Request) (*frame, error) {
	api, err := d.conns.of(u)
	if err != nil {
		return nil, err
	}
	now := time.Now().UTC()
	f := &frame{Cluster: d.cfg.Cluster, Node: d.cfg.Node, User: u, Tab: p.tab, At: now, Drills: d.cfg.Drills != "", Links: d.deps.Links != nil && d.deps.Links()}
	if !p.still {
		f.Live = "/live?page=" + queryEscape(r)
	}
	if id := u.CustomerID(); id != "" {
		c, err := customerOf(ctx, api, string(id))
		if err != nil {
			return nil, err
		}
		api.selfService = c.GetSelfService()
	}
	f.Starts = api.May(pb.MitigationService_Start_FullMethodName)
	asked := &request{Request: r, Now: now}
	f.Leader = "unknown" // a customer sees no cluster
	if api.May(pb.ClusterService_Status_FullMethodName) {
		if asked.Status, err = api.Cluster.Status(ctx, &pb.StatusRequest{}); err != nil {
			return nil, err
		}
		f.Stale = asked.Status.GetStillCarried()
		f.Detection = asked.Status.GetDetection()
		f.Leader = asked.Status.GetLeader()
		f.Approvals = asked.Status.GetPendingApprovals()
		f.Age = asked.Status.GetRead().GetAge().AsDuration()
	}
	if p.path != "/{$}" { // that page has an alarm of its own
		if f.Alarm, err = bandOf(ctx, api); err != nil {
			return nil, err
		}
		if p.file == "customer.tmpl" { // and so has this, for its customer
			f.Alarm.Hit = filter(f.Alarm.Hit, func(a *pb.Attack) bool { return a.GetCustomer() != r.PathValue("id") })
		}
	}
	f.Page, err = p.show(ctx, api, asked)
	if v, ok := f.Page.(*incidentView); ok { // its header is the alarm
		f.Alarm.Hit = filter(f.Alarm.Hit, func(a *pb.Attack) bool { return a.GetIncident() != v.GetId() })
	}
	return f, err
}

// servePage answers with the whole page.
func (d *Desk) servePage(p *page) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		u, ok := d.known(w, r)
		if !ok {
			return
		}
		if api, err := d.conns.of(u); err == nil && p.moved != nil {
			if to := p.moved(r.Context(), api, r); to != "" {
				http.Redirect(w, r, to, http.StatusSeeOther)
				return
			}
		}
		f, err := d.render(r.Context(), p, u, r)
		if err != nil {
			d.fail(w, r, u, err)
			return
		}
		d.write(w, http.StatusOK, p.template, f)
	})
}

// serveAction carries out a form and sends the browser to the page with the result.
func (d *Desk) serveAction(do action) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		u, ok := d.user(r)
		if !ok {
			http.Redirect(w, r, signin.Path, http.StatusSeeOther)
			return
		}
		api, err := d.conns.of(u)
		var next string
		if err == nil {
			next, err = do(r.Context(), api, &form{Request: r, user: u})
		}
		if err != nil {
			d.fail(w, r, u, err)
			return
		}
		http.Redirect(w, r, next, http.StatusSeeOther)
	})
}

// write sends a template that was carried out whole: half a page would look like a whole one.
func (d *Desk) write(w http.ResponseWriter, code int, t *template.Template, f *frame) {
	var b bytes.Buffer
	if err := t.ExecuteTemplate(&b, "frame", f); err != nil {
		d.deps.Logger.Error("cannot make page", "page", t.Name(), "error", err)
		http.Error(w, "This page cannot be made; the node's log says why.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = w.Write(b.Bytes()) // who went away does not read
}

// errNotFound is the error of a page for something that is not there.
var errNotFound = errors.New("there is nothing by that name")

// trouble is what the page about an error shows.
type trouble struct {
	Title, Text string
	Back        string
	Again       url.Values // what was sent, if it may have been done: sent again it is done once
	To          string
}

// fail answers with a page about an error.
func (d *Desk) fail(w http.ResponseWriter, r *http.Request, u signin.User, err error) {
	code, t := http.StatusInternalServerError, trouble{Title: "This did not work", Text: status.Convert(err).Message(), Back: cmp.Or(r.Header.Get("Referer"), "/")}
	switch c := status.Code(err); {
	case errors.Is(err, errNotFound), c == codes.NotFound:
		code, t.Title = http.StatusNotFound, "Not found"
	case c == codes.PermissionDenied:
		code, t.Title = http.StatusForbidden, "You may not do this"
		if denied, ok := errors.AsType[*roleError](err); ok {
			t.Text = fmt.Sprintf("You have role %s. It takes role %s.", u.Role, denied.allowedRoles())
		}
	case c == codes.InvalidArgument, c == codes.FailedPrecondition, c == codes.AlreadyExists:
		code, t.Title = http.StatusConflict, "This was not done"
	case c == codes.ResourceExhausted:
		code, t.Title = http.StatusTooManyRequests, "A limit was reached"
	case (c == codes.Unavailable || c == codes.DeadlineExceeded) && r.Method == http.MethodPost:
		code, t.Title = http.StatusServiceUnavailable, "It may have been done"
		t.Again = r.PostForm
		t.To = r.URL.Path
	case c == codes.Unavailable, c == codes.DeadlineExceeded:
		code, t.Title = http.StatusServiceUnavailable, "This node cannot answer now"
	default:
		d.deps.Logger.Warn("page failed", "path", r.URL.Path, "error", err)
	}
	p := &page{file: "trouble.tmpl"}
	if perr := p.parse(); perr != nil {
		http.Error(w, t.Text, code)
		return
	}
	d.write(w, code, p.template, &frame{Cluster: d.cfg.Cluster, Node: d.cfg.Node, User: u, At: time.Now().UTC(), Leader: "unknown", Page: t})
}
