//! Reads and changes the users and roles of an etcd, as [`quorate_core::users`] decides.

use std::collections::BTreeSet;

use etcd_client::{PermissionType, RoleRevokePermissionOptions, UserAddOptions};
use quorate_core::users::{self, Access, Change, Permission, ROOT, Rights, Stored, UserName};

use super::{Error, EtcdClient};

/// None if etcd has no such user or role.
fn found<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(Error::Refused { message, .. } | Error::Auth { message })
            if message.contains("name not found") =>
        {
            Ok(None)
        }
        answer => answer.map(Some),
    }
}

const fn kind(access: Option<Access>) -> PermissionType {
    match access {
        Some(Access::Read) => PermissionType::Read,
        Some(Access::ReadWrite) => PermissionType::Readwrite,
        None => PermissionType::Write,
    }
}

fn permission(stored: &etcd_client::Permission) -> Permission {
    let is_stored = |access: &Access| kind(Some(*access)) as i32 == stored.get_type();
    let access = [Access::Read, Access::ReadWrite].into_iter().find(is_stored);
    Permission { key: stored.key().to_vec(), end: stored.range_end().to_vec(), access }
}

impl EtcdClient {
    /// The users that any site manages, and those of which only the role is left.
    pub async fn managed_users(&self) -> Result<BTreeSet<UserName>, Error> {
        let users = self.call(self.users().user_list()).await?;
        let roles = self.call(self.users().role_list()).await?;
        Ok(users.users().iter().chain(roles.roles()).filter_map(|name| UserName::parse(name)).collect())
    }

    /// The user and the role of a name.
    pub async fn stored_user(&self, name: &str) -> Result<Stored, Error> {
        let user = found(self.call(self.users().user_get(name)).await)?;
        let role = found(self.call(self.users().role_get(name)).await)?;
        Ok(Stored {
            roles: user.map(|user| user.roles().to_vec()),
            permissions: role.map(|role| role.permissions().iter().map(permission).collect()),
        })
    }

    /// Gives a user exactly these rights; true if it was created, and so has this password.
    pub async fn apply_user(
        &self,
        name: &str,
        rights: &Rights,
        password: Option<&str>,
    ) -> Result<bool, Error> {
        let stored = self.stored_user(name).await?;
        for change in users::changes(name, rights, &stored) {
            self.change_user(name, change, password).await?;
        }
        Ok(stored.roles.is_none())
    }

    /// Gives a user this password, unless it has it. etcd computes a slow hash in either case.
    pub async fn ensure_password(&self, name: &str, password: &str) -> Result<(), Error> {
        if !self.has_password(name, password).await? {
            self.call(self.users().user_change_password(name, password)).await?;
        }
        Ok(())
    }

    async fn change_user(&self, name: &str, change: Change, password: Option<&str>) -> Result<(), Error> {
        let mut auth = self.users();
        let call = async {
            match change {
                Change::AddUser => {
                    let options = password.is_none().then(|| UserAddOptions::new().with_no_pwd());
                    auth.user_add(name, password.unwrap_or_default(), options).await.map(drop)
                }
                Change::AddRole => auth.role_add(name).await.map(drop),
                Change::Grant(Permission { key, end, access }) => {
                    let permission = etcd_client::Permission::new(kind(access), key).with_range_end(end);
                    auth.role_grant_permission(name, permission).await.map(drop)
                }
                Change::Revoke(Permission { key, end, .. }) => {
                    let options = RoleRevokePermissionOptions::new().with_range_end(end);
                    auth.role_revoke_permission(name, key, Some(options)).await.map(drop)
                }
                Change::GrantRole(role) => auth.user_grant_role(name, role).await.map(drop),
                Change::RevokeRole(role) => auth.user_revoke_role(name, role).await.map(drop),
            }
        };
        self.call(Box::pin(call)).await
    }

    /// Deletes a user and its role. Its keys stay.
    pub async fn delete_user(&self, user: &UserName) -> Result<(), Error> {
        found(self.call(self.users().user_delete(user.to_string())).await)?;
        found(self.call(self.users().role_delete(user.to_string())).await).map(drop)
    }

    /// Enables or disables authentication; false if it was so already. Before it is enabled `root` gets all rights, and
    /// so does `default_user` unless an operator has given it a role.
    pub async fn set_authentication(&self, enabled: bool, default_user: &str) -> Result<bool, Error> {
        if self.auth_enabled().await? == enabled {
            return Ok(false);
        }
        if !enabled {
            return self.call(self.users().auth_disable()).await.map(|_| true);
        }
        if self.stored_user(ROOT).await?.permissions.is_none() {
            self.change_user(ROOT, Change::AddRole, None).await?;
        }
        self.apply_user(ROOT, &Rights::Root, None).await?;
        if self.roles_of(default_user).await?.is_empty() {
            self.apply_user(default_user, &Rights::Root, None).await?;
        }
        self.call(self.users().auth_enable()).await.map(|_| true)
    }
}
