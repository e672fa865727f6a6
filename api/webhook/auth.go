package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/internal/lib/signing"
)

// maxSeenSignatures limits the number of signatures that are remembered to detect replays. It
// allows for MaxPerSecond requests per second for twice the duration Window, plus one burst.
const maxSeenSignatures = MaxPerSecond*int(2*Window/time.Second) + 2*MaxPerSecond

// verifier authenticates requests with a webhook's shared secret, and remembers request signatures
// to detect replays.
type verifier struct {
	key       []byte   // HMAC key
	tokenHash [32]byte // SHA-256 of the bearer token

	mu    sync.Mutex // guards the fields below
	seen  map[[32]byte]*seenSignature
	order []*seenSignature // accepted signatures, oldest first
}

// seenSignature is an entry in the replay cache.
type seenSignature struct {
	sum       [32]byte
	expires   time.Time
	processed bool // false while the request is still being handled
}

func newVerifier(p Proof, text string) (*verifier, error) {
	s := &verifier{seen: map[[32]byte]*seenSignature{}}
	if digest, hashed := strings.CutPrefix(text, "sha256:"); hashed && p == Bearer {
		b, err := hex.DecodeString(digest)
		if err != nil || len(b) != len(s.tokenHash) {
			return nil, errors.New("cannot use the secret: sha256: must be followed by 64 hexadecimal digits")
		}
		copy(s.tokenHash[:], b)
		return s, nil
	}
	if len(text) < MinSecret {
		return nil, fmt.Errorf("cannot use the secret: it has %d bytes; use at least %d so that it cannot be guessed", len(text), MinSecret)
	}
	s.key = []byte(text)
	s.tokenHash = sha256.Sum256([]byte(text))
	return s, nil
}

// checkBearerToken verifies the bearer token in the Authorization header. It compares hashes, so
// the comparison time does not depend on the token's length.
func (s *verifier) checkBearerToken(h http.Header) error {
	scheme, token, _ := strings.Cut(h.Get("Authorization"), " ")
	sum := sha256.Sum256([]byte(token))
	if !strings.EqualFold(scheme, "Bearer") || subtle.ConstantTimeCompare(sum[:], s.tokenHash[:]) != 1 {
		return status.Error(codes.Unauthenticated, "the bearer token is missing or wrong")
	}
	return nil
}

// requestSignature holds the timestamp and the HMAC from the headers of a signed request.
type requestSignature struct {
	stamp string
	at    time.Time
	sum   [32]byte
}

// parseSignatureHeaders parses the timestamp and signature headers into p. It rejects a timestamp
// that differs from now by more than Window.
func (s *verifier) parseSignatureHeaders(h http.Header, now time.Time, p *requestSignature) error {
	stamps, sums := h.Values(signing.TimestampHeader), h.Values(signing.SignatureHeader)
	if len(stamps) != 1 || len(sums) != 1 {
		return status.Errorf(codes.Unauthenticated, "a request to this webhook needs one %s and one %s", signing.TimestampHeader, signing.SignatureHeader)
	}
	digest, ok := strings.CutPrefix(sums[0], "sha256=")
	b, err := hex.DecodeString(digest)
	if !ok || err != nil || len(b) != len(p.sum) {
		return status.Errorf(codes.Unauthenticated, "%s must be sha256= followed by 64 hexadecimal digits", signing.SignatureHeader)
	}
	copy(p.sum[:], b)
	p.stamp = stamps[0]
	if p.at, ok = parseTimestamp(p.stamp); !ok {
		return status.Errorf(codes.Unauthenticated, "%s must be seconds since 1970, with at most nine decimals", signing.TimestampHeader)
	}
	if d := now.Sub(p.at); d > Window || d < -Window {
		return status.Errorf(codes.Unauthenticated, "%s is %s from this node's clock; at most %s of clock skew is accepted",
			signing.TimestampHeader, d.Abs().Round(time.Second), Window)
	}
	return nil
}

// parseTimestamp parses a Unix time in seconds with up to nine decimals.
func parseTimestamp(text string) (time.Time, bool) {
	whole, part, dotted := strings.Cut(text, ".")
	if dotted && (part == "" || len(part) > 9) {
		return time.Time{}, false
	}
	sec, err := strconv.ParseUint(whole, 10, 33)
	if err != nil {
		return time.Time{}, false
	}
	ns, err := strconv.ParseUint(part+strings.Repeat("0", 9-len(part)), 10, 32)
	if err != nil {
		return time.Time{}, false
	}
	return time.Unix(int64(sec), int64(ns)), true
}

// verifySignature checks the HMAC in p against the timestamp and the body.
func (s *verifier) verifySignature(p *requestSignature, body []byte) error {
	if !hmac.Equal(signing.MAC(s.key, p.stamp, body), p.sum[:]) {
		return status.Error(codes.Unauthenticated, "the signature is wrong")
	}
	return nil
}

// claimSignature records a request's signature, and returns an error if it has been seen before. If
// it returns nil, the caller must call finishSignatureClaim later. Signatures that are too old to be
// accepted anyway are dropped from the cache. If the cache is still full, the request is rejected,
// because a replay could not be detected.
func (s *verifier) claimSignature(p *requestSignature, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.order) > 0 && !now.Before(s.order[0].expires) {
		if old := s.order[0]; s.seen[old.sum] == old {
			delete(s.seen, old.sum)
		}
		s.order = s.order[1:]
	}
	if r := s.seen[p.sum]; r != nil && r.processed {
		return status.Error(codes.Unauthenticated,
			"this request was sent before, and replays are rejected: sign it again with a new timestamp")
	} else if r != nil {
		return unavailableError("the same request is still being processed", time.Second)
	}
	if len(s.order) >= maxSeenSignatures {
		return unavailableError("the cache of request signatures is full", time.Second)
	}
	// A timestamp may be up to Window in the future, and stays valid for Window after that. Giving
	// every entry this longest lifetime makes the entries expire in the order of arrival.
	r := &seenSignature{sum: p.sum, expires: now.Add(2 * Window)}
	s.seen[p.sum] = r
	s.order = append(s.order, r)
	return nil
}

// finishSignatureClaim completes a claimSignature call. If the request was not processed, it forgets the
// signature, so that the sender can retry the identical request.
func (s *verifier) finishSignatureClaim(p *requestSignature, processed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if processed && s.seen[p.sum] != nil {
		s.seen[p.sum].processed = true
	} else {
		delete(s.seen, p.sum)
	}
}

func unavailableError(text string, wait time.Duration) error {
	return apierror.WithDetails(status.New(codes.Unavailable, text+"; try again"), &errdetails.RetryInfo{RetryDelay: durationpb.New(wait)}).Err()
}
