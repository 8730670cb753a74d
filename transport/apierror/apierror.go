// Package apierror defines the JSON of HTTP error responses, for the nodes that write it and the CLI that reads it.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package apierror

// A Body is the body of an error response.
type Body struct {
	Error Error `json:"error"`
}

// An Error is the schema Error of the OpenAPI document. Releases up to v0.4.0 send only Code and Message.
type Error struct {
	Code    string `json:"code"`
	Message string `json:"message"` // for people; its wording may change

	// Reason distinguishes errors that share a code. It is empty for most errors.
	Reason Reason `json:"reason,omitempty"`
	// Fields has the paths of the fields with invalid values, such as "max_wait" or "plans.pro.rate".
	Fields []string `json:"fields,omitempty"`
	// UnknownFields has the paths of the fields, or the names of the query parameters, that the node does not know.
	UnknownFields []string `json:"unknown_fields,omitempty"`
}

// A Reason refines the code of an error. Codes cannot be split, because existing clients compare them.
type Reason string

const (
	// UnknownAdminPath refines not_found: the admin port or the metrics port has no such route.
	UnknownAdminPath Reason = "unknown_admin_path"
	// UnknownClientPath refines not_found: the client port has no such route.
	UnknownClientPath Reason = "unknown_client_path"
	// InvalidFields refines invalid_argument: Error.Fields and Error.UnknownFields name what is wrong.
	InvalidFields Reason = "invalid_fields"
)
