package webui

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/webui/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These constants control the refresh of live pages. The counter from Deps.Changes is polled every
// changePollInterval. When it has changed, a page is rendered again, but at most once per
// minRefreshInterval. Without a change, a page is rendered every maxRefreshInterval. For a slow
// page, the minimum interval grows to renderTimeFactor times its render time, which limits its CPU
// use during constant changes.
const (
	changePollInterval = 100 * time.Millisecond
	minRefreshInterval = 500 * time.Millisecond
	maxRefreshInterval = 5 * time.Second
	renderTimeFactor   = 20
	// streamWriteTimeout is how long a browser may take to accept an event before its stream is
	// closed.
	streamWriteTimeout = 30 * time.Second
)

// liveHub tracks the open live pages. Each page is rendered once for all users who see the same
// content, and the regions that changed are sent to their browsers.
type liveHub struct {
	mu            sync.Mutex // guards the fields below
	views         map[string]*liveView
	streamCount   int
	streamsByUser map[string]int // number of open streams per user
	closed        bool
}

func newLiveHub() *liveHub {
	return &liveHub{views: make(map[string]*liveView), streamsByUser: make(map[string]int)}
}

// liveView is a live page, shared by the users who see the same content.
type liveView struct {
	key string
	// viewers has one entry for each connected browser. The view ends when the last one leaves. It
	// is guarded by liveHub.mu.
	viewers []*signin.User
	cancel  context.CancelFunc

	mu      sync.Mutex // guards the fields below
	regions []region
	version int
	changed chan struct{} // closed when version increases
}

// region is a part of a page that is replaced as a unit.
type region struct {
	// data is the region's HTML, with "data: " after each line break, as server-sent events
	// require. All browsers share it, so it must not be modified.
	data    []byte
	version int
}

func newRegion(html string) region {
	return region{data: []byte(strings.NewReplacer("\r\n", "\ndata: ", "\r", "\ndata: ", "\n", "\ndata: ").Replace(html))}
}

// regionSwapModes returns the template name and the htmx swap mode of each page region that live
// updates replace. The content of the "pulse" region is replaced outright, which restarts the timer
// of its warning about missing updates. The other regions are morphed (patched in place), which
// preserves focus, open panels and typed text.
func regionSwapModes() [][2]string {
	return [][2]string{{"pulse", "innerHTML"}, {"tabs", "outerMorph"}, {"band", "outerMorph"}, {"main", "outerMorph"}}
}

// serveLive serves the event stream of one page at GET /live?page=PATH.
func (d *Desk) serveLive(w http.ResponseWriter, r *http.Request) {
	u, ok := d.authenticate(r)
	if !ok {
		http.Error(w, "Sign in again.", http.StatusUnauthorized)
		return
	}
	to, err := url.ParseRequestURI(r.URL.Query().Get("page"))
	if err != nil || to.Host != "" {
		http.Error(w, "There is no such page.", http.StatusNotFound)
		return
	}
	pageReq := (&http.Request{Method: http.MethodGet, URL: to, Header: http.Header{}, Host: r.Host}).WithContext(r.Context())
	_, pattern := d.mux.Handler(pageReq)
	p := d.pages[pattern]
	if p == nil || p.static {
		http.Error(w, "This page has no live updates.", http.StatusNotFound)
		return
	}
	setPathValues(pageReq, p.path)
	key := string(u.Role) + "/" + string(u.CustomerID())
	// Users with the same role and customer normally share a view. A user who signed in with a
	// token gets a separate view, because revoking the token must not end the view for others. Each
	// approver also gets a separate view, because approvers cannot approve their own requests.
	if p.perUser || u.Token != "" || (&API{User: u}).May(pb.ApprovalService_Approve_FullMethodName) {
		key = u.String()
	}
	if !p.dependsOnQuery {
		// The query does not affect the page, so requests with different queries share a view.
		to.RawQuery = ""
	}
	s, ok := d.joinView(key+" "+to.RequestURI(), p, &u, pageReq)
	if !ok {
		http.Error(w, "Too many pages are open on this node.", http.StatusServiceUnavailable)
		return
	}
	defer d.leaveView(s, &u)
	d.streamEvents(w, r, s, u)
}

// setPathValues sets the path values of r from the wildcards in pattern, as http.ServeMux does for
// the requests that it serves.
func setPathValues(r *http.Request, pattern string) {
	path := strings.Split(r.URL.EscapedPath(), "/")
	for i, part := range strings.Split(pattern, "/") {
		name, ok := strings.CutPrefix(part, "{")
		if !ok || i >= len(path) {
			continue
		}
		if value, err := url.PathUnescape(path[i]); err == nil {
			r.SetPathValue(strings.TrimSuffix(name, "}"), value)
		}
	}
}

// joinView adds a user to the live view with the given key, and starts the view if it does not
// exist. It returns false if the hub is closed, or if the node or the user has too many open
// streams.
func (d *Desk) joinView(key string, p *page, u *signin.User, r *http.Request) (*liveView, bool) {
	l := d.live
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || l.streamCount >= maxLiveStreams || l.streamsByUser[u.String()] >= maxLiveStreams/2 {
		return nil, false
	}
	l.streamCount++
	l.streamsByUser[u.String()]++
	s := l.views[key]
	if s == nil {
		ctx, end := context.WithCancel(context.Background())
		s = &liveView{key: key, cancel: end, changed: make(chan struct{})}
		l.views[key] = s
		go d.refreshLoop(ctx, s, p, r)
	}
	s.viewers = append(s.viewers, u)
	return s, true
}

// leaveView removes a user from a live view, and ends the view if that user was its last viewer.
func (d *Desk) leaveView(s *liveView, u *signin.User) {
	l := d.live
	l.mu.Lock()
	defer l.mu.Unlock()
	l.streamCount--
	l.streamsByUser[u.String()]--
	if l.streamsByUser[u.String()] == 0 {
		delete(l.streamsByUser, u.String())
	}
	s.viewers = slices.DeleteFunc(s.viewers, func(other *signin.User) bool { return other == u })
	if len(s.viewers) == 0 {
		s.cancel()
		delete(l.views, s.key)
	}
}

func (l *liveHub) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	for _, s := range l.views {
		s.cancel()
	}
}

// refreshLoop renders the view repeatedly until ctx is cancelled, which happens when the last
// viewer leaves.
func (d *Desk) refreshLoop(ctx context.Context, s *liveView, p *page, r *http.Request) {
	var made time.Time
	var took time.Duration
	var seen uint64
	for {
		changes, since := d.deps.Changes(), time.Since(made)
		// The interval is capped, because a page may be slow only because another node does not
		// respond, and it must still be updated.
		minInterval := max(minRefreshInterval, min(renderTimeFactor*took, maxRefreshInterval))
		if since >= maxRefreshInterval || changes != seen && since >= minInterval {
			made = time.Now()
			seen = changes
			d.refreshView(ctx, s, p, r)
			took = time.Since(made)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(changePollInterval - time.Duration(time.Now().UnixNano())%changePollInterval):
			// The timer is aligned to multiples of changePollInterval so that all views wake up
			// together. Waking up costs more than checking the counter.
		}
	}
}

// refreshView renders the view's regions once and publishes them. If rendering fails, nothing is
// sent, and after a while the page warns that it is outdated.
func (d *Desk) refreshView(ctx context.Context, s *liveView, p *page, r *http.Request) {
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	f, err := d.collectSharedPageData(ctx, s, p, r)
	if err != nil {
		d.deps.Logger.Debug("cannot refresh live page", "path", r.URL.Path, "error", err)
		return
	}
	var title bytes.Buffer
	if err := p.template.ExecuteTemplate(&title, "title", f); err != nil {
		d.deps.Logger.Error("cannot render page", "page", p.file, "region", "title", "error", err)
		return
	}
	all := []region{newRegion("<title>" + title.String() + " – tidegate</title>")}
	for _, name := range regionSwapModes() {
		var b bytes.Buffer
		if err := p.template.ExecuteTemplate(&b, name[0], f); err != nil {
			d.deps.Logger.Error("cannot render page", "page", p.file, "region", name[0], "error", err)
			return
		}
		all = append(all, newRegion(fmt.Sprintf(`<hx-partial hx-target="#%s" hx-swap="%s">%s</hx-partial>`, name[0], name[1], b.String())))
	}
	s.publish(all)
}

// collectSharedPageData collects the data of a live page on behalf of one of its viewers. It tries
// the viewers in order, because the access of some may have been revoked.
func (d *Desk) collectSharedPageData(ctx context.Context, s *liveView, p *page, r *http.Request) (*frame, error) {
	d.live.mu.Lock()
	viewers := slices.Clone(s.viewers)
	d.live.mu.Unlock()
	err := errors.New("the live page has no viewers")
	for _, u := range viewers {
		var f *frame
		f, err = d.collectPageData(ctx, p, *u, r.Clone(ctx))
		refused := slices.Contains([]codes.Code{codes.Unauthenticated, codes.PermissionDenied, codes.Unavailable}, status.Code(err))
		if !refused {
			return f, err
		}
	}
	return nil, err
}

// publish stores newly rendered regions and wakes the view's streams. A region whose content is
// unchanged keeps its version, so that it is not sent again.
func (s *liveView) publish(all []region) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version++
	for i := range all {
		all[i].version = s.version
		if i < len(s.regions) && bytes.Equal(s.regions[i].data, all[i].data) {
			all[i].version = s.regions[i].version
		}
	}
	s.regions = all
	close(s.changed)
	s.changed = make(chan struct{})
}

// changesSince returns three results: the data of the regions that changed after the given version,
// the current version, and a channel that is closed when the next version is published.
func (s *liveView) changesSince(version int) (data [][]byte, now int, next <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.regions {
		if r.version > version {
			data = append(data, r.data)
		}
	}
	return data, s.version, s.changed
}

// streamEvents writes the view's updates to w until the browser disconnects, the user's session
// ends or the node stops. A browser that reads slowly receives only the newest version.
func (d *Desk) streamEvents(w http.ResponseWriter, r *http.Request, s *liveView, u signin.User) {
	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	// A proxy that buffers events would make the page appear frozen.
	h.Set("X-Accel-Buffering", "no")
	drain, ok := r.Context().Value(drainKey{}).(context.Context)
	if !ok {
		drain = context.Background()
	}
	rc := http.NewResponseController(w)
	for version := 0; ; {
		data, now, next := s.changesSince(version)
		if len(data) > 0 {
			// The error is ignored, because a writer without a connection does not support
			// deadlines.
			_ = rc.SetWriteDeadline(time.Now().Add(streamWriteTimeout))
			if err := writeEvent(w, data); err != nil || rc.Flush() != nil {
				return
			}
		}
		version = now
		select {
		case <-next:
		case <-drain.Done():
			return
		case <-r.Context().Done():
			return
		}
		if now, ok := d.deps.SignIn.User(r); !ok || now.String() != u.String() {
			return
		}
	}
}

// writeEvent writes the data of several regions as one server-sent event.
func writeEvent(w http.ResponseWriter, data [][]byte) error {
	for _, b := range slices.Concat([][]byte{[]byte("data: ")}, data, [][]byte{[]byte("\n\n")}) {
		if _, err := w.Write(b); err != nil {
			return err
		}
	}
	return nil
}
