package delivery

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestDescribeCallFailure checks the short description that DescribeCallFailure returns for each
// kind of transport error.
func TestDescribeCallFailure(t *testing.T) {
	for text, want := range map[string]string{
		"authentication handshake failed: EOF":             "the connection broke",
		"authentication handshake failed: i/o timeout":     "no answer in time",
		"transport: authentication handshake failed: x509": "TLS handshake failed: one side rejected the other's certificate",
		"dial tcp 192.0.2.1:1: i/o timeout":                "no answer in time",
		"connect: no route to host":                        "no route to host",
		"error reading from server: EOF":                   "the connection broke",
	} {
		if got := DescribeCallFailure(t.Context(), status.Error(codes.Unavailable, text)); got != want {
			t.Errorf("describeCallFailure(%q) = %q, want %q", text, got, want)
		}
	}
	if got, want := DescribeCallFailure(t.Context(), status.Error(codes.Internal, "x")), "the call failed with Internal"; got != want {
		t.Errorf("describeCallFailure(Internal) = %q, want %q", got, want)
	}
}
