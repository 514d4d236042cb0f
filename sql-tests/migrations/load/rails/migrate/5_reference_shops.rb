class ReferenceShops < ActiveRecord::Migration[6.1]
  def change
    add_foreign_key :orders, :shops
  end
end
