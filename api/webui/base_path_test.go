package webui

import (
	"bufio"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/html"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webui/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const testBasePath = "/noc/ddos"

// checkURLsBelowBase fails the test if an attribute in page holds an absolute path outside
// testBasePath. It returns the targets of the page's links and assets.
func checkURLsBelowBase(t testing.TB, name, page string) (links []string) {
	t.Helper()
	textAttributes := []string{"value", "title", "placeholder", "aria-label", "data-l"}
	tokens := html.NewTokenizer(strings.NewReader(page))
	for tokens.Next() != html.ErrorToken {
		for _, a := range tokens.Token().Attr {
			if !strings.HasPrefix(a.Val, "/") || slices.Contains(textAttributes, a.Key) {
				continue
			}
			if !strings.HasPrefix(a.Val, testBasePath+"/") {
				t.Errorf("%s has %s=%q, want a path below %s; see isURLAttribute", name, a.Key, a.Val, testBasePath)
			} else if a.Key == "href" || a.Key == "src" {
				links = append(links, a.Val)
			}
		}
	}
	return links
}

// TestAllURLsStayBelowBasePath signs in to a web UI below a base path, follows its links, and
// submits a form. No link, form, asset, redirect, cookie or live update may leave the base path.
func TestAllURLsStayBelowBasePath(t *testing.T) {
	s := newSite(t)
	s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
	server := httptest.NewUnstartedServer(nil)
	defer server.Close()
	signIn, err := signin.New(signin.Config{URL: "https://desk.test" + testBasePath}, signin.Deps{State: s.cluster.State, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	deps := s.desk.deps
	deps.SignIn = signIn
	d, err := New(Config{BasePath: signIn.BasePath()}, deps)
	if err != nil {
		t.Fatal(err)
	}
	defer d.conns.close()
	server.Config.Handler = d
	server.StartTLS()

	var cookies []*http.Cookie
	newRequest := func(method, path string, form url.Values) *http.Request {
		r := httptest.NewRequestWithContext(t.Context(), method, server.URL+path, strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		for _, c := range cookies {
			r.AddCookie(c)
		}
		return r
	}
	// The function visit sends one request, checks the response, and returns the URLs in it.
	visit := func(method, path string, form url.Values) []string {
		w := httptest.NewRecorder()
		d.ServeHTTP(w, newRequest(method, path, form))
		if w.Code >= http.StatusBadRequest {
			t.Errorf("%s %s = %d, want a page or a redirect", method, path, w.Code)
		}
		for _, c := range w.Result().Cookies() {
			if c.Path != testBasePath {
				t.Errorf("%s %s sets cookie %s for the path %q, want %q", method, path, c.Name, c.Path, testBasePath)
			}
			cookies = append(cookies, c)
		}
		if to := w.Header().Get("Location"); to != "" {
			return checkURLsBelowBase(t, "the redirect from "+path, `<a href="`+html.EscapeString(to)+`">`)
		}
		if !strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") {
			return nil
		}
		return checkURLsBelowBase(t, path, w.Body.String())
	}

	// Sign in with a one-time link, and then follow every link, visiting each path once.
	link, _ := signIn.Link(auth.Identity{Role: auth.Admin, Name: "root"}, auth.Certificate{})
	queue := visit(http.MethodGet, testBasePath, nil)
	queue = append(queue, visit(http.MethodGet, strings.TrimPrefix(link, "https://desk.test"), nil)...)
	secret := link[strings.LastIndex(link, "/")+1:]
	queue = append(queue, visit(http.MethodPost, testBasePath+"/sign-in/link/", url.Values{"link": {secret}})...)
	queue = append(queue, "/routers") // A reverse proxy may remove the base path.
	visited := make(map[string]bool)
	for i := 0; i < len(queue); i++ {
		target, _, _ := strings.Cut(queue[i], "#")
		if path, _, _ := strings.Cut(target, "?"); !visited[path] {
			visited[path] = true
			queue = append(queue, visit(http.MethodGet, target, nil)...)
		}
	}
	for _, path := range []string{"/static/desk.css", "/customers/uni-a", "/attacks/M1/change"} {
		if !visited[testBasePath+path] {
			t.Errorf("no link leads to %s; visited: %v", testBasePath+path, visited)
		}
	}
	visit(http.MethodPost, testBasePath+"/attacks/M1/withdraw", url.Values{"reason": {"test"}})

	// The first server-sent event of the live update must stay below the base path too.
	r := newRequest(http.MethodGet, testBasePath+"/live?page=/routers", nil)
	r.RequestURI = "" // A client's request must not have this field.
	stream, err := server.Client().Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Body.Close()
	var event strings.Builder
	for lines := bufio.NewScanner(stream.Body); lines.Scan() && lines.Text() != ""; {
		event.WriteString(strings.TrimPrefix(lines.Text(), "data: ") + "\n")
	}
	if links := checkURLsBelowBase(t, "the live update", event.String()); len(links) == 0 {
		t.Errorf("the live update has no links, want those of the tabs:\n%s", event.String())
	}
}

// TestAssetsHaveNoURLsThatBypassBasePath checks that the templates, style sheets and scripts write
// no absolute path in a form that addBasePath does not recognize.
func TestAssetsHaveNoURLsThatBypassBasePath(t *testing.T) {
	// The pattern finds an absolute path in CSS, in a script's request, or in an attribute that has
	// single quotes or none.
	unrecognized := regexp.MustCompile(`(?i)(url\(|url=|@import |fetch\(|EventSource\()["']?/|\s[a-z:-]+='?/`)
	for _, files := range []fs.FS{pageFiles, staticFS} {
		err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() || strings.HasSuffix(name, ".min.js") {
				return err
			}
			text, err := fs.ReadFile(files, name)
			if found := unrecognized.Find(text); found != nil {
				t.Errorf("%s contains %q, want a relative URL, or an attribute in double quotes", name, found)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestBasePathDoesNotRewriteUserText checks that text which looks like a path or a link is not
// rewritten.
func TestBasePathDoesNotRewriteUserText(t *testing.T) {
	page := `<input value="/24" title="/x"><p>` + html.EscapeString(`<a href="/x">`) + `</p><a href="https://example.net/">`
	if got := string(addBasePath([]byte(page), testBasePath)); got != page {
		t.Errorf("addBasePath(%q) = %q, want it unchanged", page, got)
	}
}
