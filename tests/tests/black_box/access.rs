//! Checks that every command and route needs its permission, and the firewall.
