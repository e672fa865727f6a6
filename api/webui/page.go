package webui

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

	"github.com/tidegate/tidegate/api/webui/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

//go:embed pages
var pageFiles embed.FS

// page describes one page of the web UI. Its template is a file in the directory pages that defines
// "title" and "main". The "main" template must produce a <main id="main"> element, which live
// updates replace. Elements that a user can open or type into need an id to keep their state across
// updates.
type page struct {
	path string // http.ServeMux pattern without method
	file string // template file in the directory pages
	tab  string // navigation tab to highlight
	// perUser is true if the content depends on the individual user, and not only on the role.
	perUser        bool
	static         bool // true if there are no live updates
	dependsOnQuery bool // true if the URL query selects the content of a live page
	// show is the function that collects the data for the template. It returns the API's errors, or
	// errNotFound.
	show func(ctx context.Context, api *API, r *pageRequest) (any, error)
	// redirect returns the URL to redirect to, or "" to show the page. It may be nil.
	redirect func(ctx context.Context, api *API, r *http.Request) string
	// actions holds the handlers of the page's forms, by URL path.
	actions map[string]action

	template *template.Template
}

// action handles a submitted form, and returns its outcome.
type action func(ctx context.Context, api *API, f *form) (outcome, error)

// allPages returns the pages of the web UI, except the drills page, which New adds.
func allPages() []*page {
	return []*page{
		homePage(), attacksPage(), attackPage(), attackLookupPage(), mitigationHistoryPage(), mitigationsPage(), startPage(), changePage(), suggestPage(), approvalsPage(),
		searchPage(), customerPage(), linksPage(), linkPage(), linkEmailsPage(), routersPage(), detectionPage(), policiesPage(), auditPage(),
		exceptionsPage(), incidentsPage(), incidentPage(), circuitPage(), providerRequestPage(), sentRequestsPage(), reportsPage(), rolloutPage(),
	}
}

// nothingSent is the template function "sent" of a page that follows no refused form.
func nothingSent(string) *formState { return nil }

// parse returns the page's template. The template can call sent with the action of a form, to get
// that form's state if it has just been refused, and otherwise nil.
func (p *page) parse(sent func(action string) *formState) (*template.Template, error) {
	t, err := template.New(p.file).Funcs(templateFuncs()).Funcs(template.FuncMap{"sent": sent}).ParseFS(pageFiles,
		"pages/frame.tmpl", "pages/parts.tmpl", "pages/fields.tmpl", "pages/load.tmpl", "pages/rule.tmpl", "pages/summary.tmpl", "pages/"+p.file)
	if err != nil {
		return nil, fmt.Errorf("cannot parse the template of page %s: %w", p.path, err)
	}
	return t, nil
}

// pageRequest is the input of a page's show function. The users who share a live page share the
// same request.
type pageRequest struct {
	*http.Request
	Now time.Time
	// Status is the cluster status, or nil if the user may not read it.
	Status *pb.StatusResponse
	// LostRouters holds the cause for each router without a BGP session.
	LostRouters map[string]string
}

// frame holds the data of the layout that surrounds every page, and the page's own data.
type frame struct {
	Cluster, Node string
	User          signin.User
	Tab           string
	// Live is the URL of the page's event stream. It is empty if the page has no live updates.
	Live string
	// Reloads is true if a browser without JavaScript reloads the page from time to time.
	Reloads bool
	// Outcome confirms what the form that led to the page has done.
	Outcome string
	// Refusal says why the form that led to the page was refused. FocusesField is true if one of
	// that form's fields has an error, and therefore gets the focus.
	Refusal      string
	FocusesField bool
	At           time.Time
	Age          time.Duration // age of this node's cluster state
	// Leader is the name of the leader. It is empty if there is no leader, and "unknown" if the
	// cluster status was not read, as for customers and on error pages.
	Leader    string
	Approvals uint32 // number of pending approvals
	Alarm     alarm
	Outages   []outage
	// Detection is nil if there is no collector, or if the user may not read the cluster status.
	Detection *pb.DetectionSummary
	// OperatorContacts tells a customer how to reach the operator. It is nil for staff.
	OperatorContacts []contact
	// Stale holds the nodes whose routers may still enforce rules that have been withdrawn.
	Stale  []*pb.Carrier
	Drills bool // true if the Drills tab is shown
	// Starts is true if the user may start mitigations.
	Starts bool
	Links  bool // true if the Links tab is shown
	Page   any  // data for the page's own template
}

// Sees reports whether the user may read the cluster status. Customers may not, because they see
// only their own data.
func (f *frame) Sees() bool { return (&API{User: f.User}).May(pb.ClusterService_Status_FullMethodName) }

// escapedRequestURI returns the URI of r, escaped for use as a query value in another URL.
func escapedRequestURI(r *http.Request) string { return url.QueryEscape(r.URL.RequestURI()) }

// collectPageData collects the data of page p and its frame on behalf of user u. It does not
// execute the template.
func (d *Desk) collectPageData(ctx context.Context, p *page, u signin.User, r *http.Request) (*frame, error) {
	api, err := d.conns.apiFor(u)
	if err != nil {
		return nil, err
	}
	now := time.Now().UTC()
	f := &frame{Cluster: d.cfg.Cluster, Node: d.cfg.Node, User: u, Tab: p.tab, At: now, Drills: d.cfg.Drills != "", Links: d.deps.Links != nil && d.deps.Links()}
	if !p.static {
		f.Live = "/live?page=" + escapedRequestURI(r)
		f.Reloads = len(p.actions) == 0 // A reload would erase what the user is typing.
	}
	if id := u.CustomerID(); id != "" {
		c, err := fetchCustomer(ctx, api, string(id))
		if err != nil {
			return nil, err
		}
		api.selfService = c.GetSelfService()
		f.OperatorContacts = contactsOf(&pb.Customer{Contacts: d.cfg.Contacts})
	}
	f.Starts = api.May(pb.MitigationService_Start_FullMethodName)
	pageReq := &pageRequest{Request: r, Now: now}
	f.Leader = "unknown" // Customers may not read the cluster status.
	if api.May(pb.ClusterService_Status_FullMethodName) {
		if pageReq.Status, err = api.Cluster.Status(ctx, &pb.StatusRequest{}); err != nil {
			return nil, err
		}
		if pageReq.LostRouters, err = fetchRoutersWithoutSession(ctx, api, pageReq.Status); err != nil {
			return nil, err
		}
		f.Outages = outagesOf(pageReq.LostRouters, pageReq.Status.GetDetection())
		f.Stale = pageReq.Status.GetStillCarried()
		f.Detection = pageReq.Status.GetDetection()
		f.Leader = pageReq.Status.GetLeader()
		f.Approvals = pageReq.Status.GetPendingApprovals()
		f.Age = pageReq.Status.GetRead().GetAge().AsDuration()
	}
	if p.path != "/{$}" { // The Now page shows the alarm itself.
		if f.Alarm, err = fetchAlarm(ctx, api); err != nil {
			return nil, err
		}
		if p.file == "customer.tmpl" { // The customer page shows the alarm for its own customer.
			f.Alarm.Hit = filter(f.Alarm.Hit, func(a *pb.Attack) bool { return a.GetCustomer() != r.PathValue("id") })
		}
	}
	f.Page, err = p.show(ctx, api, pageReq)
	if v, ok := f.Page.(*incidentView); ok { // The incident's header already shows its alarm.
		f.Alarm.Hit = filter(f.Alarm.Hit, func(a *pb.Attack) bool { return a.GetIncident() != v.GetId() })
	}
	return f, err
}

// servePage returns a handler that serves p as a complete HTML document.
func (d *Desk) servePage(p *page) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		u, ok := d.requireUser(w, r)
		if !ok {
			return
		}
		if api, err := d.conns.apiFor(u); err == nil && p.redirect != nil {
			if to := p.redirect(r.Context(), api, r); to != "" {
				http.Redirect(w, r, to, http.StatusSeeOther)
				return
			}
		}
		f, err := d.collectPageData(r.Context(), p, u, r)
		if err != nil {
			d.writeErrorPage(w, r, u, err)
			return
		}
		f.Outcome = d.takeOutcome(w, r)
		d.writePage(w, r, http.StatusOK, p.template, f)
	})
}

// serveAction returns a handler that passes a form of page p to the given action, and then
// redirects the browser to the page that shows the result.
func (d *Desk) serveAction(p *page, do action) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		u, ok := d.authenticate(r)
		if !ok {
			d.writeErrorPage(w, r, u, errSignedOut)
			return
		}
		f := &form{Request: r, user: u}
		api, err := d.conns.apiFor(u)
		var result outcome
		if err == nil {
			result, err = do(r.Context(), api, f)
		}
		switch {
		case isRefusal(err):
			d.writeRefusedForm(w, p, f, err)
		case err != nil:
			d.writeErrorPage(w, r, u, err)
		default:
			d.setOutcomeCookie(w, result.text)
			http.Redirect(w, r, result.next, http.StatusSeeOther)
		}
	})
}

// writePage executes t and writes the result. It buffers the output, because a page that was cut
// off by a template error would look complete. A request for a form's preview gets only the
// template "update", if the page has one.
func (d *Desk) writePage(w http.ResponseWriter, r *http.Request, code int, t *template.Template, f *frame) {
	name := "frame"
	if isPreviewUpdate(r) && t.Lookup("update") != nil {
		name = "update"
	}
	var b bytes.Buffer
	if err := t.ExecuteTemplate(&b, name, f); err != nil {
		d.deps.Logger.Error("cannot render page", "page", t.Name(), "error", err)
		http.Error(w, "Cannot render this page. See the node's log for the cause.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = w.Write(b.Bytes()) // A write error means that the client has disconnected.
}

// isPreviewUpdate reports whether htmx sent r, which it does to update the preview of a form.
func isPreviewUpdate(r *http.Request) bool { return r.Header.Get("Hx-Request") != "" }

// errNotFound is the error of a page whose subject does not exist, or is hidden from the user.
var errNotFound = errors.New("the requested page or object does not exist")

// errSignedOut is the error of a form or a preview whose user is no longer signed in.
var errSignedOut = errors.New("sign in again in a new tab, and then continue here: what you have entered is kept")

// errorView holds the data of the error page.
type errorView struct {
	Title, Text string
	Back        string
	// Again holds the submitted form if it may succeed later. Submitting the form again is safe,
	// because it has the same request ID.
	Again url.Values
	To    string
	// Unknown is true if the request may have been applied.
	Unknown   bool
	SignedOut bool
}

// writeErrorPage writes an error page whose HTTP status and title depend on the gRPC code of err.
func (d *Desk) writeErrorPage(w http.ResponseWriter, r *http.Request, u signin.User, err error) {
	code, t := http.StatusInternalServerError, errorView{Title: "The request failed", Text: status.Convert(err).Message(), Back: cmp.Or(r.Header.Get("Referer"), "/"), To: r.URL.Path}
	switch c := status.Code(err); {
	case errors.Is(err, errSignedOut):
		code, t.Title = http.StatusForbidden, "Your session has ended"
		t.Again, t.SignedOut = r.PostForm, true
	case errors.Is(err, errNotFound), c == codes.NotFound:
		code, t.Title = http.StatusNotFound, "Not found"
	case c == codes.PermissionDenied:
		code, t.Title = http.StatusForbidden, "Permission denied"
		if denied, ok := errors.AsType[*roleError](err); ok {
			t.Text = fmt.Sprintf("You have role %s. This action requires role %s.", u.Role, denied.allowedRoles())
		}
	case isRefusal(err):
		code, t.Title = http.StatusConflict, "The request was refused"
	case c == codes.ResourceExhausted:
		code, t.Title = http.StatusTooManyRequests, "A limit was reached"
		t.Again = r.PostForm
	case (c == codes.Unavailable || c == codes.DeadlineExceeded) && r.Method == http.MethodPost:
		code, t.Title = http.StatusServiceUnavailable, "The outcome is unknown"
		t.Again, t.Unknown = r.PostForm, true
	case c == codes.Unavailable, c == codes.DeadlineExceeded:
		code, t.Title = http.StatusServiceUnavailable, "This node is temporarily unavailable"
		if c == codes.DeadlineExceeded {
			t.Text = "It did not answer in time. Reload the page, or open the web UI of another node."
		}
	default:
		d.deps.Logger.Warn("web UI request failed", "path", r.URL.Path, "error", err)
	}
	tmpl, err := (&page{file: "trouble.tmpl"}).parse(nothingSent)
	if err != nil {
		http.Error(w, t.Text, code)
		return
	}
	d.writePage(w, r, code, tmpl, &frame{Cluster: d.cfg.Cluster, Node: d.cfg.Node, User: u, At: time.Now().UTC(), Leader: "unknown", Outcome: d.takeOutcome(w, r), Page: t})
}
