//! Projects, invitations and requests.
