package webhook

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/gateway"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ServeHTTP takes one request. The answer is a ReportResponse, with the verdict on each signal, as soon as there is one; see
// statusOf. Everything else is an error as everywhere in the API, except that whatever may be sent again is 503:
// Alertmanager repeats nothing that was answered 4xx.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rec := &recorder{ResponseWriter: w, code: http.StatusOK}
	name := "unknown"
	one, ok := h.named(r)
	switch {
	case !ok:
		gateway.WriteError(rec, status.New(codes.NotFound, "there is no such webhook"))
	case r.Method != http.MethodPost:
		name = one.Name
		gateway.WriteError(rec, status.New(codes.Unimplemented, "a webhook takes POST"))
	default:
		name = one.Name
		if err := h.serve(rec, r, one); err != nil {
			st := status.Convert(err)
			gateway.WriteError(rec, st)
			if c := st.Code(); h.deps.Refused != nil && (c == codes.Unauthenticated || c == codes.PermissionDenied) {
				h.deps.Refused("webhook/"+name, c.String())
			}
			h.deps.Logger.LogAttrs(r.Context(), slog.LevelDebug, "webhook refused", slog.String("webhook", name), slog.String("code", st.Code().String()), slog.String("answer", api.WithoutValues(st.Message())))
		}
	}
	h.metrics.WithLabelValues(name, strconv.Itoa(rec.code)).Inc()
}

// recorder notes the status of an answer.
type recorder struct {
	http.ResponseWriter
	code int
}

// Unwrap is for http.ResponseController.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (r *recorder) WriteHeader(code int) {
	r.code = code
	r.ResponseWriter.WriteHeader(code)
}

// serve takes what one sends. Strangers are turned away before their body is read, or, where only the body proves who sends,
// before it is decoded; and before they can use up what the source may send.
func (h *Handler) serve(w http.ResponseWriter, r *http.Request, one *hook) error {
	received := h.deps.Now()
	p := proof{}
	state, err := h.before(r, one, &p, received)
	if err != nil {
		return err
	}
	if one.Proof != HMAC {
		err = one.spend(received)
	}
	if err != nil {
		return err
	}
	body, err := one.readBody(w, r)
	if err != nil {
		return err
	}
	if one.Proof == HMAC {
		if err := one.secret.verify(&p, body); err != nil {
			return err
		}
		if err := one.spend(received); err != nil {
			return err
		}
	}
	gateway.Known(r, auth.Identity{Role: auth.Detector, Name: one.Source})
	release, ok := one.slot(r.Context())
	if !ok {
		return unavailable("too many requests to webhook "+one.Name+" are being judged", time.Second)
	}
	defer release()
	if one.Proof != HMAC {
		_, err := h.report(r.Context(), w, one, state, body, received)
		return err
	}
	if err := one.secret.claim(&p, received); err != nil {
		return err
	}
	judged := false
	defer func() { one.secret.settle(&p, judged) }()
	judged, err = h.report(r.Context(), w, one, state, body, p.at) // that time is the same on every node that a request is sent to
	return err
}

// before proves what can be proved without the body. The state is that of a request with a certificate.
func (h *Handler) before(r *http.Request, one *hook, p *proof, now time.Time) (*tls.ConnectionState, error) {
	switch one.Proof {
	case Bearer:
		return nil, one.secret.bearer(r.Header)
	case HMAC:
		return nil, one.secret.read(r.Header, now, p)
	case Certificate:
	}
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return nil, status.Errorf(codes.Unauthenticated, "webhook %s takes a client certificate of detector/%s", one.Name, one.Source)
	}
	id, err := auth.FromCertificate(r.TLS.VerifiedChains[0][0], h.cluster)
	if err != nil {
		return nil, status.Error(codes.Unauthenticated, err.Error())
	}
	if id != (auth.Identity{Role: auth.Detector, Name: one.Source}) {
		return nil, status.Errorf(codes.PermissionDenied, "%s may not post to webhook %s: it takes a certificate of detector/%s", id, one.Name, one.Source)
	}
	return r.TLS, nil
}

// spend counts a request whose sender is known.
func (h *hook) spend(now time.Time) error {
	if wait := h.limit.take(now); wait > 0 {
		return unavailable(fmt.Sprintf("webhook %s takes %v requests a second", h.Name, h.PerSecond), wait)
	}
	return nil
}

// report turns the body into signals and has them judged. Judged is false when something should come again.
func (h *Handler) report(ctx context.Context, w http.ResponseWriter, one *hook, state *tls.ConnectionState, body []byte, at time.Time) (judged bool, err error) {
	things, err := one.mapping.read(ctx, body, at)
	if err != nil {
		return true, err
	}
	client, done, err := h.client(one, state)
	if err != nil {
		return false, err
	}
	defer done()
	verdicts := make([]*pb.Verdict, len(things))
	if err := judge(ctx, client, things, verdicts); err != nil {
		return false, repeatable(err)
	}
	h.say(ctx, one, things, verdicts)
	out, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(&pb.ReportResponse{Verdicts: verdicts})
	if err != nil {
		return true, err
	}
	code, wait := statusOf(one.Kind, verdicts)
	if wait > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int((wait+time.Second-1)/time.Second)))
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(out) // who went away does not read
	return wait == 0, nil
}

// say adds to the verdicts what could not be read, and logs the first of it.
func (h *Handler) say(ctx context.Context, one *hook, things []thing, verdicts []*pb.Verdict) {
	first, count := "", 0
	for i, v := range verdicts {
		problem := things[i].caution
		if problem != "" {
			v.Caution = strings.TrimPrefix(v.GetCaution()+"; "+problem, "; ")
		}
		if len(v.GetViolations()) > 0 {
			problem = v.GetText()
		}
		if problem != "" {
			first = cmp.Or(first, problem)
			count++
		}
	}
	if count > 0 {
		h.deps.Logger.WarnContext(ctx, "webhook cannot be read in full", "webhook", one.Name, "signals", len(verdicts), "affected", count, "problem", api.WithoutValues(first))
	}
}

// statusOf returns the HTTP status for verdicts, and how long to wait when one of the signals should come again: then it is
// 503, and the others are judged once more, with the same result.
//
// A signal that cannot be read makes it 400, which tells who wrote the sender. Not so when Alertmanager has others in the same
// group: it takes everything but 200 for a notification that nobody heard, and never tells when the others end.
func statusOf(kind Kind, verdicts []*pb.Verdict) (code int, wait time.Duration) {
	unread := 0
	for _, v := range verdicts {
		if len(v.GetViolations()) > 0 {
			unread++
		}
		if v.GetKind() == pb.VerdictKind_VERDICT_KIND_RETRY {
			wait = max(wait, v.GetRetryAfter().AsDuration(), time.Second)
		}
	}
	switch {
	case wait > 0:
		return http.StatusServiceUnavailable, wait
	case unread == 0, kind == Alertmanager && unread < len(verdicts):
		return http.StatusOK, 0
	default:
		return http.StatusBadRequest, 0
	}
}

// repeatable makes an error one that is sent again, unless it is about who sends.
func repeatable(err error) error {
	switch status.Code(err) {
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument:
		return err
	default:
		return unavailable(status.Convert(err).Message(), time.Second)
	}
}

// judge reports things, each in the first of its forms that is neither older than what is known of its attack nor
// contradicts it.
func judge(ctx context.Context, client pb.SignalServiceClient, things []thing, verdicts []*pb.Verdict) error {
	var at []int
	for i, t := range things {
		if verdicts[i] = t.malformed; t.malformed == nil {
			at = append(at, i)
		}
	}
	for part := range slices.Chunk(at, api.MaxBatch) {
		if err := judgePart(ctx, client, things, part, verdicts); err != nil {
			return err
		}
	}
	return nil
}

// judgePart reports the things at the given places.
func judgePart(ctx context.Context, client pb.SignalServiceClient, things []thing, at []int, verdicts []*pb.Verdict) error {
	for form := 0; len(at) > 0; form++ {
		req := &pb.ReportRequest{}
		for _, i := range at {
			req.Signals = append(req.Signals, things[i].forms[form])
		}
		resp, err := client.Report(ctx, req)
		if err != nil {
			return err
		}
		if len(resp.GetVerdicts()) != len(at) {
			return status.Error(codes.Internal, "not every signal was answered")
		}
		var again []int
		for j, v := range resp.GetVerdicts() {
			verdicts[at[j]] = v
			if outdated(v) && form+1 < len(things[at[j]].forms) {
				again = append(again, at[j])
			}
		}
		at = again
	}
	return nil
}
