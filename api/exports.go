package api

import (
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/bgp/wanted"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// This file gives other packages access to the declarations of the internal packages that they
// need. The originals have the full documentation.

// MaxBatch is [limit.MaxBatch].
const MaxBatch = limit.MaxBatch

// MaxListed is [limit.MaxListed].
const MaxListed = limit.MaxListed

// HeavyJSON reports whether the JSON in text is too expensive to decode.
func HeavyJSON(text []byte) bool {
	return limit.HeavyJSON(text)
}

// Limits holds the limits that one node applies to each principal.
type Limits = limit.Limits

// PartSize is the size in bytes above which Invoke splits a request into parts.
const PartSize = limit.PartSize

// PartsTimeout is the default timeout for a request that is sent in parts.
const PartsTimeout = limit.PartsTimeout

// UnconfirmedProto returns the API form of a speaker's unconfirmed sessions, that is, sessions
// whose routers may still hold withdrawn routes.
func UnconfirmedProto(sessions []wanted.Unconfirmed) []*pb.UnconfirmedSession {
	return delivery.UnconfirmedProto(sessions)
}
