package api_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/rest"
)

// fillStringFields sets every string field of m to s, down to the given nesting depth.
func fillStringFields(m protoreflect.Message, s string, nesting int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		text := f.Kind() == protoreflect.StringKind
		switch {
		case f.IsMap() || nesting == 0 || !text && f.Kind() != protoreflect.MessageKind:
		case f.IsList() && text:
			m.Mutable(f).List().Append(protoreflect.ValueOfString(s))
		case f.IsList():
			fillStringFields(m.Mutable(f).List().AppendMutable().Message(), s, nesting-1)
		case text:
			m.Set(f, protoreflect.ValueOfString(s))
		default:
			fillStringFields(m.Mutable(f).Message(), s, nesting-1)
		}
	}
}

// requestPerStringField returns one request for each string field of the message type, with s in
// that field alone. The common fields have valid values, so that many requests pass validation.
// Their errors are then logged as a full message instead of a list of field names.
func requestPerStringField(in protoreflect.MessageType, s string) []protoreflect.Message {
	valid := map[protoreflect.Name]string{
		"reason": "test", "id": "M1", "router": "edge1", "customer": "uni-a", "run": "run-1",
	}
	var requests []protoreflect.Message
	fields := in.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if f.Kind() != protoreflect.StringKind {
			continue
		}
		req := in.New()
		for name, value := range valid {
			other := fields.ByName(name)
			if other != nil && other.Kind() == protoreflect.StringKind && !other.IsList() {
				req.Set(other, protoreflect.ValueOfString(value))
			}
		}
		if f.IsList() {
			req.Mutable(f).List().Append(protoreflect.ValueOfString(s))
		} else {
			req.Set(f, protoreflect.ValueOfString(s))
		}
		requests = append(requests, req)
	}
	return requests
}

// TestRequestValuesAreRedactedInLogs sends a password in every string field of every unary request,
// and checks that it never appears in the log. It fails if an error message repeats a value in a
// form that WithoutValues does not remove.
func TestRequestValuesAreRedactedInLogs(t *testing.T) {
	const secret = "hunter2 \"x"
	l := newLab(t, "n1")
	l.loadSample()
	before := len(l.logs.String())
	for method, declared := range auth.Table() {
		service, name, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
		if declared.Roles[0] == auth.Member || !strings.HasPrefix(service, "tidegate.") {
			continue
		}
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
		if err != nil {
			t.Fatal(err)
		}
		m := d.(protoreflect.ServiceDescriptor).Methods().ByName(protoreflect.Name(name))
		if m.IsStreamingClient() || m.IsStreamingServer() {
			continue
		}
		in, err := protoregistry.GlobalTypes.FindMessageByName(m.Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		req := in.New()
		fillStringFields(req, secret, 5)
		// Call as the first role that may use the method, so that the request passes authorization.
		conn := l.dial("n1", declared.Roles[0], "eve")
		for i, req := range append(requestPerStringField(in, secret), req) {
			if f := req.Descriptor().Fields().ByName("request_id"); f != nil {
				// Request IDs are logged on purpose.
				req.Set(f, protoreflect.ValueOfString(fmt.Sprintf("r-%s-%d", name, i)))
			}
			// Most calls fail. Only the log matters.
			_ = conn.Invoke(t.Context(), method, req.Interface(), newReply(t, method))
		}
	}
	log := l.logs.String()[before:]
	if !strings.Contains(log, "InvalidArgument") {
		t.Errorf("log has no InvalidArgument entry, so the test proves nothing: %s", log)
	}
	if !strings.Contains(log, "…") {
		t.Errorf("log has no redacted value, so the test proves nothing: %s", log)
	}
	for line := range strings.Lines(log) {
		if strings.Contains(line, "hunter2") {
			t.Errorf("log line contains the password: %s", line)
		}
	}
}

// TestWithoutValuesRemovesQuotedValues checks that WithoutValues redacts a quoted value even if it
// contains quotes or backslashes, is long, or lacks its closing quote.
func TestWithoutValuesRemovesQuotedValues(t *testing.T) {
	for _, secret := range []string{"hunter2", `a"hunter2`, `hunter2\`, strings.Repeat("hunter2", 20)} {
		quoted := convert.Quote(secret)
		for _, text := range []string{quoted, fmt.Sprintf("%q", secret), quoted[:len(quoted)-1]} {
			if got, want := api.WithoutValues("no router "+text), `no router "…"`; got != want {
				t.Errorf("WithoutValues(%s) = %s, want %s", text, got, want)
			}
		}
	}
}

// TestGatewayRejectsCrossSiteRequests checks that the gateway rejects cross-site browser requests,
// although the browser presents its user's valid client certificate.
func TestGatewayRejectsCrossSiteRequests(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	url, web := l.startGateway("n1", rest.Config{}), l.httpClient(auth.Viewer, "eve")
	for _, row := range []struct {
		name, key, value string
		code             int
	}{
		{"no browser", "X-Other", "1", 200},
		{"typed into the browser", "Sec-Fetch-Site", "none", 200},
		{"another site", "Sec-Fetch-Site", "cross-site", 403},
		{"an old browser on another site", "Origin", "https://example.net", 403},
	} {
		if a := doRequest(t, web, "GET", url+"/v1/documents", "", row.key, row.value); a.code != row.code {
			t.Errorf("%s: GET /v1/documents = %d %s, want %d", row.name, a.code, a.body, row.code)
		}
	}
}
